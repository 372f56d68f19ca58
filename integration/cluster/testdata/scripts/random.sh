# A workload of TestRandom, for busybox and bash. $MARKS/go appears shortly before the window, and has its start.
# Times are microseconds by the clock, so that a busy host does not stretch them.
second=1000000

sleep_until() {
	left=$(($1 - ${EPOCHREALTIME/./}))
	fraction=$((second + left % second))
	[ $left -le 0 ] || sleep $((left / second)).${fraction#1}
}

# The spare nodes are shared, and must never run short.
at_home() { [ "${NODE:-$HOME_NODE}" = "$HOME_NODE" ]; }

put() {
	if [ "$PLACE" = journal ]; then
		head -c $((STEP_BYTES * 3 / 4)) /dev/urandom | base64 -w 30000
	elif at_home; then
		fallocate -l "$STEP_BYTES" "$DATA/part-$1"
	fi
}

write() {
	until [ -s "$MARKS/go" ]; do sleep 2; done
	read -r start <"$MARKS/go"
	sleep_until $((start + AT * second))
	if $ONCE; then
		at_home && mkdir "$MARKS/$NAME.bad" 2>/dev/null || return 0
	fi
	began=${EPOCHREALTIME/./} step=0
	while [ $step -lt "$STEPS" ]; do
		sleep_until $((began + step * second))
		put $step
		step=$((step + 1))
	done
	if [ "$HOLD" -gt 0 ]; then
		sleep "$HOLD"
		rm -f "$DATA"/part-*
	fi
}

$IGNORES_TERM || trap 'exit 143' TERM
(
	set -e
	mkdir -p "$DATA"
	if [ ! -e "$MARKS/go" ]; then
		[ "$OLD_BYTES" -eq 0 ] || fallocate -l "$OLD_BYTES" "$DATA/old"
		: >"$MARKS/$POD.ready"
	fi
	[ "$STEP_BYTES" -eq 0 ] || write
	sleep "$WORK"
) &
wait $!
