"""A consumer that posts each order to the HTTP server at $LEDGER_ADDRESS: `python ledger_program.py MODE`.

* `careless` takes any response for success, and ends at a broken connection. It commits when it has been idle for
  1.2 s, because a timer could fire between two faults by chance.
* `impatient` drops an order after six tries.
* `backs-off` retries for ever. Like a circuit breaker, it pauses for 15 s after three errors in a row.
* `crashes` ends at each error.
* `stoppable` retries until SIGTERM, and then ends. `commits-at-stop` first commits the order that has failed.
* `skips-at-start` begins at the end of its partitions if Kafka was away at its start.
* `dies-at-start` lives on without its consumer if Kafka is away for the first 4 s of its start.
* `bypasses` greets the proxy, and then uses the server at $REAL_PORT, as a client of MongoDB does.
* `pauses` never resumes the partition of an error.
* `unawaited` sends a failed order to the topic `dead`, and does not read the delivery report.
"""

import itertools
import os
import signal
import socket
import sys
import time

from confluent_kafka import OFFSET_END, Consumer, KafkaException, Producer, TopicPartition

mode = sys.argv[1]
own = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.wait.max.ms": 20}
kafka = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
consumer, producer = Consumer(kafka | own), Producer(kafka) if mode == "unawaited" else None


def skip_all(_consumer, partitions):
    for partition in partitions:
        partition.offset = OFFSET_END
    consumer.assign(partitions)


try:
    if mode.endswith("-at-start"):
        consumer.list_topics(timeout=2 if mode == "skips-at-start" else 4)
except KafkaException:
    if mode == "dies-at-start":
        signal.pause()
    consumer.subscribe(["orders"], on_assign=skip_all)
else:
    consumer.subscribe(["orders"])
stopping = []
if mode in {"stoppable", "commits-at-stop"}:
    signal.signal(signal.SIGTERM, lambda *_: stopping.append(True))


def post(value):
    try:
        with socket.create_connection((os.environ["LEDGER_HOST"], int(os.environ["LEDGER_PORT"]))) as link:
            link.sendall(b"POST / HTTP/1.1\r\nHost: ledger\r\nContent-Length: %d\r\n\r\n%b" % (len(value), value))
            response = link.recv(100)
    except OSError:
        return False
    return b" 204 " in response or (mode == "careless" and bool(response))


def handle(order):
    """Return whether the order may be committed."""
    for attempt in range(6) if mode == "impatient" else itertools.count():
        if post(order.value()):
            break
        if stopping:
            return mode == "commits-at-stop"
        if mode in {"crashes", "careless"}:
            os.write(2, b"the ledger has failed\n")
            os._exit(1)
        if mode == "pauses":
            consumer.pause([TopicPartition("orders", order.partition())])
            return False
        if mode == "unawaited":
            producer.produce("dead", order.value())
            producer.flush()
            break
        time.sleep(15 if mode == "backs-off" and attempt >= 2 else 0.1)
    return True


if mode == "bypasses":
    post(b"")
    os.environ["LEDGER_PORT"] = os.environ["REAL_PORT"].lstrip("+")
    monitor = socket.create_connection((os.environ["LEDGER_HOST"], int(os.environ["LEDGER_PORT"])))
commit_at = None
while not stopping:
    if (order := consumer.poll(0.05)) is None or order.error():
        if commit_at and time.monotonic() > commit_at:
            consumer.commit(asynchronous=False)
            commit_at = None
    elif mode == "careless":
        handle(order)
        commit_at = time.monotonic() + 1.2
    elif handle(order):
        consumer.commit(order, asynchronous=False)
