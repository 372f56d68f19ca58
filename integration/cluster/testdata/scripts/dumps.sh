# On the host: leaves dumps, each of which is open for only a moment.
LEFT=-80
begin
mkdir backup
for i in 1 2 3 4 5; do
	[ $i = 1 ] || sleep 9
	fallocate -l $((SIZE / 5))M backup/dump.$i
done
