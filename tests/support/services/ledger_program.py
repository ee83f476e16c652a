"""A consumer that posts each order to the HTTP server at $LEDGER_ADDRESS: `python ledger_program.py MODE`.

* `careless` retries a broken connection for ever, but takes any response for success.
* `impatient` drops an order after six tries.
* `backs-off` retries for ever, after a pause of 10 s.
* `crashes` ends at each error.
"""

import itertools
import os
import socket
import sys
import time

from confluent_kafka import Consumer

mode = sys.argv[1]
own = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.wait.max.ms": 20}
consumer = Consumer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]} | own)
consumer.subscribe(["orders"])


def post(value):
    try:
        with socket.create_connection((os.environ["LEDGER_HOST"], int(os.environ["LEDGER_PORT"]))) as link:
            link.sendall(b"POST / HTTP/1.1\r\nHost: ledger\r\nContent-Length: %d\r\n\r\n%b" % (len(value), value))
            response = link.recv(100)
    except OSError:
        return False
    return b" 204 " in response or (mode == "careless" and bool(response))


while True:
    if (order := consumer.poll(0.05)) is None or order.error():
        continue
    for _ in range(6) if mode == "impatient" else itertools.count():
        if post(order.value()):
            break
        if mode == "crashes":
            sys.exit("the ledger has failed")
        time.sleep(10 if mode == "backs-off" else 0.1)
    consumer.commit(order, asynchronous=False)
