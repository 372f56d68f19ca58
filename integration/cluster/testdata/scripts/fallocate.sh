# Crosses the threshold at once, and ignores SIGTERM.
LEFT=-200
begin
cue
fallocate -l ${SIZE}M file
touch $MARKS/$NAME.done
exec sleep 86400
