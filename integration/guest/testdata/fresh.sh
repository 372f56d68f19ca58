# Functions for the steps of TestFreshMachine. bash reads them in the guest.
PATH=$GOROOT/bin:$PATH
cgroups=/sys/fs/cgroup

# step WITHIN NAME FOLDER runs /guest/NAME.sh by the function WITHIN, and records what came of it in FOLDER.
step() {
	local out=$3/$2
	remains >"$out.before"
	grep -o '[a-z_]*' $cgroups/cgroup.subtree_control >"$out.controllers"
	: >"$out.left"
	left=$out.left "$1" ". /guest/$2.sh" >"$out.log" 2>&1
	echo $? >"$out.exit"
	remains | diff "$out.before" - >>"$out.left"
	# systemd itself switches these two off when no cgroup uses them.
	grep -o '[a-z_]*' $cgroups/cgroup.subtree_control | grep -vxF -f - "$out.controllers" | grep -vx 'cpuset\|io' | sed 's/^/< controller /' >>"$out.left"
	echo "$2: exit code $(cat "$out.exit") after $SECONDS s in $(cat /proc/self/cgroup)"
}

# remains lists what a step could leave behind. The lab's folder of runs stays, with its lock.
remains() {
	find $cgroups -mindepth 1 -regex '.*\.\(slice\|scope\|mount\)' -prune -o -type d -print
	find /tmp /var/tmp -mindepth 1 -maxdepth 2 | grep -v 'systemd-private\|/cleave-lab\(/lock\)\?$'
	losetup --list --noheadings
	findmnt --raw --noheadings --output TARGET | grep -v '^/run/\(user\|credentials\)/\|^/proc/sys/fs/binfmt_misc'
	ps -eo comm= | grep 'cleave\|containerd\|kube\|etcd\|runc'
}

# on_host SCRIPT
on_host() {
	bash -c ". /guest/profile; set -e; $1"
}

# in_container SCRIPT imitates the workflows' container. It has namespaces for cgroups, processes and
# mounts, all of its processes are in its root cgroup, and /tmp is a volume on a disk. Its runtime gives
# it all controllers, or those in $controllers.
in_container() {
	local - runtime=$cgroups/runtime volume status
	set +e
	volume=$(mktemp -d /var/tmp/volume.XXXXXX)
	mkdir -p $runtime/container
	echo +cpuset +cpu +io +memory +hugetlb +pids >$cgroups/cgroup.subtree_control
	echo "${controllers:-+cpuset +cpu +io +memory +hugetlb +pids}" >$runtime/cgroup.subtree_control
	unshare --mount --pid --fork --mount-proc sh -c 'echo 0 >"$0/cgroup.procs" && exec unshare --cgroup "$@"' $runtime/container \
		bash -c '. /guest/profile; container_init "$@"' init "$volume" "$1"
	status=$?
	{
		find $runtime/container -mindepth 1 -type d
		grep . $runtime/container/cgroup.subtree_control
		find "$volume" -mindepth 1 -type f | grep -v '/cleave-lab/lock$'
	} | sed 's/^/> in the container: /' >>"$left"
	find $runtime -depth -type d -delete
	rm -rf --one-file-system "$volume"
	return $status
}

# container_init VOLUME SCRIPT is the container's first process.
container_init() {
	umount $cgroups
	mount -t cgroup2 cgroup2 $cgroups
	chmod 1777 "$1"
	# A checkout or a cache in /tmp stays where it is.
	for share in $(findmnt --raw --noheadings --types virtiofs --output TARGET | grep ^/tmp/); do
		mount --mkdir --bind "$share" "$1/${share#/tmp/}"
	done
	mount --rbind "$1" /tmp
	on_host "$2" &
	wait $!
}

# refused COMMAND fails if the command, one of the guide's, succeeds.
refused() {
	! with_programs "$@"
}

with_programs() {
	PATH=$PWD/bin:$LAB_PROGRAMS:$PATH "$@"
}

# overlay_tmp makes the temporary folder a part of a container's own files.
overlay_tmp() {
	mount -t tmpfs tmpfs /mnt
	mkdir /mnt/{lower,upper,work,tmp}
	mount -t overlay -o lowerdir=/mnt/lower,upperdir=/mnt/upper,workdir=/mnt/work overlay /mnt/tmp
	export TMPDIR=/mnt/tmp
}

# keeps_controllers_of_another has another program make a cgroup while a lab is up. The lab's next run
# after that program's end restores the container.
keeps_controllers_of_another() {
	with_programs cleave lab up
	mkdir $cgroups/other
	with_programs cleave lab down
	ls $cgroups/other/{cpu.max,memory.max,pids.max}
	echo other has cpu, memory and pids
	rmdir $cgroups/other
	with_programs cleave lab down
}
