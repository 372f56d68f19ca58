# Appends RATE a second to a file that it keeps open, until LEFT is left.
begin
exec 3>>file
step=$((RATE / 4))
for i in $(seq $((SIZE / step))); do paced 0.25 zeros $step >&3; done
rest
