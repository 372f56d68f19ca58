# Writes more than the host will, all to one small file of its layer, and then sleeps.
for i in $(seq 100); do dd if=/dev/zero of=/state bs=1M count=6 conv=notrunc,fsync status=none; done
ready
rest
