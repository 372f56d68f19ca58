# On the host: leaves dumps, each of which is open for only a moment.
LEFT=-80
begin
for i in $(seq $((SIZE / 30))); do
	zeros 30 >dump.$i
	sleep 2
done
