#!/bin/sh
# The machine's first process: adds what a node needs and systemd-nspawn does not give, and becomes
# systemd.
set -e
for hierarchy in $(findmnt -rno TARGET -t cgroup,cgroup2); do
	mount -o remount,rw,bind "$hierarchy"
done
# These belong to the machine's own network namespace, and CNI plugins write them.
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,rw,bind /proc/sys/net
mount --make-rshared /

# A kubelet writes these unless they have its values, and they would be the host's.
cp -r "${0%/*}/sysctls" /run/sysctls
for path in $(find /run/sysctls -type f -printf '/%P\n'); do
	mount --bind "/run/sysctls$path" "$path"
done
ln -s null /dev/kmsg

# Under this name, as a kernel starts it.
exec /sbin/init
