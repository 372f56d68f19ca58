# One of JOBS builds: unpacks a tree every PACE seconds, uses them for a while, and removes them.
unpack() { mkdir $1; /usr/bin/tar -c -C /usr lib/postgresql share/postgresql/15/tsearch_data | /usr/bin/tar -x -C $1; }
begin
paced $PACE unpack 1
for i in $(seq 2 $((SIZE * 1024 / JOBS / $(du -sk 1 | cut -f1)))); do paced $PACE unpack $i; done
sleep 3
rm -r ./*
touch $MARKS/$NAME.done
