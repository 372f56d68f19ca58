# Each run leaves a backup, and the fourth crosses the threshold.
read ROOM <$MARKS/go
sqlite3 :memory: "create table blobs as select zeroblob(1 << 20) from generate_series(1, $((ROOM * 3 / 10)))" ".backup $POD.db"
touch $MARKS/$NAME.done
