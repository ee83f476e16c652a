"""A consumer of `orders` with the usual mistakes and their cures: `python shipping_program.py MODE [CONFIG=VALUE ...]`.

Its results are in `parcels`, which is a topic, a file or a list of Redis.
"""

import os
import socket
import sys
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

mode, *pairs = sys.argv[1:]
kafka = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "reconnect.backoff.max.ms": 200}
own = {"group.id": "shipping", "auto.offset.reset": "earliest", "enable.auto.commit": False, "fetch.wait.max.ms": 20}
consumer = Consumer(kafka | own | dict(pair.split("=") for pair in pairs))
transactional = {"transactional.id": "shipping"} if mode.startswith("transaction") else {}
producer = Producer(kafka | {"linger.ms": 0, "retry.backoff.ms": 10} | transactional)
if transactional:
    producer.init_transactions()
consumer.subscribe(["orders"])
connections = []
has_restarted = mode == "redis-warms-up" and os.path.exists("started")  # noqa: PTH110  # as in `append`
ONCE = b"if redis.call('SET', KEYS[1], 1, 'NX') then redis.call('RPUSH', 'parcels', KEYS[1]) end"


def redis(*words, waits=True, tries=3):
    """The program starts often, and redis-py needs time for its import."""
    if not connections:
        connections.append(socket.create_connection((os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"]))))
    try:
        connections[0].sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(one), one) for one in words))
        return waits and connections[0].recv(100)[0] != ord("$")
    except (OSError, IndexError):
        connections.pop().close()
        if mode != "redis-swallows":
            raise
        return tries > 1 and redis(*words, tries=tries - 1)


def in_transaction(order):
    producer.begin_transaction()
    try:
        producer.produce("parcels", order.value(), order.key())
        done = TopicPartition("orders", order.partition(), order.offset() + 1)
        producer.send_offsets_to_transaction([done], consumer.consumer_group_metadata())
        producer.commit_transaction()
    except KafkaException:
        producer.abort_transaction()
        if mode != "transaction-goes-on":
            raise


def forward(order):
    errors = []
    topic = "rare" if mode == "drops-rare" and order.value().endswith(b"2") else "parcels"
    producer.produce(topic, order.value(), order.key(), on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if errors[0] is None or topic == "rare":
        return
    if mode == "dead-topic":
        producer.produce("dead", order.value(), on_delivery=lambda error, _: errors.append(error))
        producer.flush()
        if errors[1] is not None:
            raise KafkaException(errors[1])
    elif mode == "dead-file":
        append("dead", order)
    elif mode == "gives-up":
        consumer.close()
        time.sleep(600)
    else:
        raise KafkaException(errors[0])


def append(name, order):
    with open(name, "ab") as file:  # noqa: PTH123  # pathlib needs time, too
        file.write(order.value() + b"\n")


while True:
    order = consumer.poll(0.05)
    if order is None or order.error():
        continue
    if transactional:
        in_transaction(order)
        continue
    if mode == "timer-unawaited":
        producer.produce("parcels", order.value(), order.key())
    elif mode == "flush-times-out":
        producer.produce("parcels", order.value(), order.key())
        producer.flush(4)
    elif mode == "timer-quick":
        time.sleep(0.005)
        append("parcels", order)
    elif mode == "redis-key-first":
        if redis(b"SET", order.value(), b"1", b"NX"):
            append("parcels", order)
    elif mode == "redis-warms-up":
        append("started", order)
        for _ in range(2 * has_restarted):
            redis(b"PING")
        redis(b"RPUSH", b"parcels", order.value())
    elif mode == "redis-unawaited":
        redis(b"EVAL", ONCE, b"1", order.value(), waits=False)
    elif mode.startswith("redis"):
        redis(b"PING")
        redis(b"EVAL", ONCE, b"1", order.value())
    else:
        forward(order)
    if not mode.startswith("timer"):
        consumer.commit(order, asynchronous=False)
