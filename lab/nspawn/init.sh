#!/bin/sh
# The machine's first process: adds what a node needs and systemd-nspawn does not give, and becomes
# systemd.
set -e
for hierarchy in $(findmnt -rno TARGET -t cgroup,cgroup2); do
	mount -o remount,rw,bind "$hierarchy"
done
mount --make-rshared /

# A kubelet writes these unless they have its values, and they would be the host's.
mkdir /run/sysctl
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
	kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
	name=${setting%=*}
	echo "${setting#*=}" >"/run/sysctl/${name##*/}"
	mount --bind "/run/sysctl/${name##*/}" "/proc/sys/$name"
done
ln -s null /dev/kmsg

exec /lib/systemd/systemd
