# aria2 preallocates a file that fits, and downloads it slowly.
begin
mkdir /tmp/www
truncate -s ${SIZE}M /tmp/www/model
httpd -p 127.0.0.1:8080 -h /tmp/www
touch $MARKS/$NAME.done
aria2c --quiet --async-dns=false --file-allocation=falloc --max-download-limit=2M http://127.0.0.1:8080/model
rest
