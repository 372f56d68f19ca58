# PostgreSQL, and a client that does WORK.
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
export PGHOST=/tmp PGUSER=www-data PGDATABASE=postgres
unprivileged() { /usr/bin/setpriv --reuid 33 --regid 33 --clear-groups "$@"; }
insert() { echo "insert into orders select repeat('o', 1900) from generate_series(1, $1);"; }

# orders writes about 2.5 a second, half of it WAL.
orders() {
	insert 64 >/tmp/order.sql
	pgbench --no-vacuum --file /tmp/order.sql --rate 10 --transactions 280
}

# vacuum loads a table of a third of the room, and rewrites it.
vacuum() {
	for i in $(seq 8); do paced 1 psql -v ON_ERROR_STOP=1 -c "$(insert $((ROOM * 512 / 3 / 8)))" -c checkpoint; done
	sleep 3
	psql -c 'vacuum full orders'
}

chown 33 .
unprivileged initdb --no-sync --auth trust --wal-segsize 1 db
unprivileged postgres -D db -k /tmp -c listen_addresses= -c jit=off -c wal_level=minimal -c max_wal_senders=0 &
until psql -c 'create table orders(note text)'; do sleep 0.5; done
begin
$WORK
rest
