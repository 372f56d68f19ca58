# rsyslog queues about 12 a second on disk while its backend is down, until LEFT is left, and then drains the queue.
cat >/tmp/rsyslog.conf <<END
global(workDirectory="$DATA" maxMessageSize="64k" parser.escapeControlCharactersOnReceive="off")
main_queue(queue.type="Direct")
module(load="imptcp")
input(type="imptcp" address="127.0.0.1" port="5140")
action(type="omfwd" protocol="tcp" target="127.0.0.1" port="5141"
	action.resumeRetryCount="-1" action.resumeInterval="1" action.resumeIntervalMax="1"
	queue.type="Disk" queue.filename="queue" queue.size="100000" queue.maxFileSize="8m")
END
rsyslogd -n -i NONE -f /tmp/rsyslog.conf &
for i in $(seq 100); do printf '<14>shop: %032000d\n' $i; done >/dev/shm/lines
send() { nc 127.0.0.1 5140 </dev/shm/lines; }
queued() { du -sm . | cut -f1; }
until send; do sleep 0.5; done
begin
while [ $(queued) -lt $SIZE ]; do paced 0.25 send; done
sleep 3
sleep 86400 | nc -l -p 5141 >/dev/null &
while [ $(queued) -gt 16 ]; do sleep 0.5; done
rest
