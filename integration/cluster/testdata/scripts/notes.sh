# SQLite adds a row now and then, and ends if it can't.
ready
touch $MARKS/$NAME.done
{
	echo 'pragma synchronous = off; create table notes(body); insert into notes values (zeroblob(4000000));'
	while sleep 2; do echo 'insert into notes values (randomblob(200));'; done
} | sqlite3 -bail notes.db
