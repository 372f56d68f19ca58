# Fills a sparse file through a mapping, RATE a second.
begin
python3 -S -B -c "
import mmap, time
with open('index', 'w+b') as file:
    file.truncate($SIZE << 20)
    index = mmap.mmap(file.fileno(), 0)
    while index.tell() < len(index):
        index.write(b'i' * (1 << 20))
        time.sleep(1 / $RATE)
    open('$MARKS/$NAME.done', 'w').close()
    time.sleep(86400)
"
