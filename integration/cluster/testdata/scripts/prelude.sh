# Comes before every other script. Sizes are in MiB.
set -e -o pipefail
exec >>$MARKS/$NAME.log 2>&1
PATH=$PATH:/usr/bin:/usr/sbin
mkdir -p $DATA
cd $DATA

# rest says that the work is done, and keeps its data.
rest() { touch $MARKS/$NAME.done; trap exit TERM; sleep 86400 & wait; }
ready() { touch $MARKS/$NAME.ready; }
# begin waits for the test. ROOM is then the space above the threshold, and SIZE as much as leaves LEFT.
begin() {
	ready
	until [ -s $MARKS/go ]; do sleep 0.3; done
	read ROOM <$MARKS/go
	SIZE=$((ROOM - ${LEFT:-0}))
}
# cue waits for the test's signal, and returns without delay.
cue() { mkfifo $MARKS/$NAME.cue; read line <>$MARKS/$NAME.cue; }
zeros() { dd if=/dev/zero bs=1M count=$1 status=none; }
# paced SECONDS COMMAND... takes at least that long.
paced() { sleep $1 & local timer=$!; shift; "$@"; wait $timer; }

# Only a workload's first container works.
[ ! -e $MARKS/$NAME.ready ] || rest
