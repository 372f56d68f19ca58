# Crosses the threshold at once, and ignores SIGTERM.
LEFT=-200
if [ -n "$HAS" ]; then
	fallocate -l ${HAS}M old
	sleep 11 # until containerd has measured it
fi
begin
cue
fallocate -l ${SIZE}M file
touch $MARKS/$NAME.done
exec sleep 86400
