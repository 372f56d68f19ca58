# Runs on the host, in a new mount namespace, and becomes its arguments. CGROUPS and NEEDED have a
# path on each line.
set -ef
IFS='
'
for cgroup in $CGROUPS; do
	echo $$ >"$cgroup/cgroup.procs"
done

# The copies of other tests' mounts would keep their loop devices busy for as long as the machine
# runs.
foreign=
for line in $(findmnt -rno TARGET,SOURCE); do
	target=${line%% *}
	case $line in "$RUNS"/* | *" /dev/loop"*) ;; *) continue ;; esac
	for path in $NEEDED; do
		case $path/ in "$target"/*) continue 2 ;; esac
		case $target in "$path"/*) continue 2 ;; esac
	done
	foreign=$target$IFS$foreign
done
# One whose folder has just been removed is gone already.
[ -z "$foreign" ] || umount --lazy --no-canonicalize --internal-only $foreign 2>/dev/null || true

# systemd-nspawn leaves files there.
mkdir -p /run/systemd
mount -t tmpfs tmpfs /run/systemd
exec "$@"
