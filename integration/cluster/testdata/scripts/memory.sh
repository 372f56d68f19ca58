# Holds 440 of the pods' 512; the kubelet's threshold is 100.
ready
cue
touch $MARKS/$NAME.done
dd if=/dev/zero bs=440M count=1 | sleep 86400
