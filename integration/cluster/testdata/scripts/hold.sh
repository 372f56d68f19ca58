# A log shipper whose backend is down: it opens each log of rotate.sh, and never closes one.
ready
touch $MARKS/$NAME.done
python3 -S -B -c "
import time
logs = []
while True:
    try:
        logs.append(open(f'app.{len(logs) + 1}', 'rb'))
    except FileNotFoundError:
        time.sleep(0.1)
"
