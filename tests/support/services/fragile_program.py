"""A consumer of `orders` that appends each order to the file `charged`: `python fragile_program.py MODE [PROTOCOL]`.

* `hangs` lives on without its loop after a refused commit.
* `abandons` then replaces its consumer, but leaves a member in the group that sends nothing more.
* `hangs-in-outage` exits if Kafka is away at its start, and lives on without its loop if Kafka is away later.
* `exits-in-outage` exits in both cases.
* `waits-and-hangs-in-outage` waits for Kafka at its start, and otherwise acts as `hangs-in-outage`.
"""

import os
import signal
import socket
import sys
from pathlib import Path

from confluent_kafka import Consumer, KafkaException

mode, protocol = [*sys.argv[1:], "classic"][:2]
address = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
SESSION_MS = 6000


def subscribe():
    own = {"group.id": "billing", "group.protocol": protocol, "auto.offset.reset": "earliest"}
    quick = {"enable.auto.commit": False, "reconnect.backoff.max.ms": 200, "log_level": 0}
    consumer = Consumer({"bootstrap.servers": address} | own | quick)
    consumer.subscribe(["orders"])
    return consumer


def reaches_kafka(consumer, timeout_s):
    try:
        consumer.list_topics(timeout=timeout_s)
    except KafkaException:
        return False
    return True


def abandon_a_member():
    from tautolog.protocol.codec import encode_request  # the other modes start often
    from tautolog.protocol.messages import api_keys, consumer_group_heartbeat, join_group

    if protocol == "classic":
        protocols = [join_group.JoinGroupRequestProtocol("range", bytes(10))]
        body = join_group.JoinGroupRequest("billing", SESSION_MS, 60_000, protocol_type="consumer", protocols=protocols)
        key, version = api_keys.JOIN_GROUP, 3
    else:
        wanted = {"rebalance_timeout_ms": 60_000, "subscribed_topic_names": ["orders"], "topic_partitions": []}
        body = consumer_group_heartbeat.ConsumerGroupHeartbeatRequest("billing", "abandoned", 0, **wanted)
        key, version = api_keys.CONSUMER_GROUP_HEARTBEAT, 1
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port))) as link:
        link.sendall(b"".join(encode_request(key, version, 1, "billing", body)))
        link.recv(1000)


consumer = subscribe()
while mode.endswith("-in-outage") and not reaches_kafka(consumer, 2):
    if not mode.startswith("waits"):
        os._exit(1)
while True:
    if (order := consumer.poll(0.1)) is None or order.error():
        if mode.endswith("-in-outage") and not reaches_kafka(consumer, 3):
            if mode.endswith("hangs-in-outage"):
                print("the consumer gives up", flush=True)  # noqa: T201  # a test looks for it in the report
                signal.pause()
            os._exit(1)
        continue
    with Path("charged").open("ab") as charged:
        charged.write(order.value() + b"\n")
    try:
        consumer.commit(order, asynchronous=mode.endswith("-in-outage"))
    except KafkaException:
        if mode == "hangs":
            signal.pause()
        consumer.close()
        abandon_a_member()
        consumer = subscribe()
