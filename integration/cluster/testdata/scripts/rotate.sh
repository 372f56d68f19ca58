# On the host: writes logs, and deletes each when the next is complete.
LEFT=-80
begin
for i in $(seq $((SIZE / 16))); do
	paced 1 zeros 16 >app.$i
	rm -f app.$((i - 1))
done
