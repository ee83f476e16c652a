"""Scenarios of `Producer` and `AdminClient`."""

from __future__ import annotations

import json
import pickle
import time

import confluent_kafka
from confluent_kafka import KafkaError, Message, TopicPartition
from confluent_kafka.admin import ConfigResource, NewPartitions, NewTopic
from confluent_kafka.serialization import IntegerDeserializer, IntegerSerializer, StringDeserializer, StringSerializer

from support.confluent.observer import PATIENCE_S, fail, scenario, with_faults


def read_all(o, label, settings=None):
    consumer = o.consumer({"enable.partition.eof": True, "enable.auto.commit": False} | (settings or {}))
    consumer.assign([o.at(0)])
    found = []
    while not (message := consumer.poll(PATIENCE_S)).error():
        found.append(message.value())
    consumer.close()
    o.see(label, found)


@scenario
def delivery_reports(o):
    topic = o.topic()
    producer = o.producer({"on_delivery": o.callback("default callback")})
    producer.produce(topic, "text", "key", headers={"a": "b"}, timestamp=1234, callback=lambda _, m: o.see(
        "report", m, m.key(), m.headers(), m.timestamp(), m.latency() is None, len(m)
    ))  # fmt: skip
    producer.produce(topic)
    time.sleep(1)
    o.see("without poll", len(producer), bool(producer))
    o.see("flush", producer.flush(PATIENCE_S), len(producer), bool(producer), producer.poll(0))
    producer.produce(topic, b"x", on_delivery=fail)
    o.call("callback raises", producer.flush, PATIENCE_S)
    producer.produce(topic, b"y")
    o.call("poll", producer.poll, PATIENCE_S)
    consumer = o.consumer()
    consumer.assign([o.at(0)])
    first, second = consumer.consume(2, PATIENCE_S)
    o.see("read", first, first.key(), first.headers(), first.timestamp(), first.latency())
    o.see("read", second, second.key(), second.headers(), len(second))
    consumer.close()


@scenario
def partitioners(o):
    topic = o.topic(7)
    for name in (None, "consistent", "murmur2", "murmur2_random", "fnv1a", "fnv1a_random"):
        producer, found = o.producer({"partitioner": name} if name else {}), {}
        for key in ("a", "order-1", "order-2", "\xe4\xf6\xfc", "a longer key of a customer"):
            producer.produce(topic, key=key, on_delivery=lambda _, m, to=found: to.update({m.key(): m.partition()}))
        producer.flush(PATIENCE_S)
        o.see(str(name), sorted(found.items()))


@scenario
def refused_records(o):
    topic = o.topic(config={"max.message.bytes": "500"})
    report = {"on_delivery": lambda error, message: o.see("report", error, message)}
    producer = o.producer({"message.max.bytes": 2000} | report)
    o.call("too large for the client", producer.produce, topic, b"x" * 3000)
    o.call("unknown partition, not known yet", producer.produce, topic, b"x", partition=5)
    producer.flush(PATIENCE_S)
    o.call("unknown partition", producer.produce, topic, b"x", partition=5)
    o.call("too large for the topic", producer.produce, topic, b"x" * 1000)
    producer.flush(PATIENCE_S)
    o.call("number", producer.produce, topic, 5)
    o.call("header", producer.produce, topic, b"x", headers={"a": 5})
    producer = o.producer({"queue.buffering.max.messages": 2} | report)
    for _ in range(3):
        o.call("queue", producer.produce, topic, b"x")
    time.sleep(1)
    o.call("delivered, but not polled", producer.produce, topic, b"x")
    producer.flush(PATIENCE_S)
    producer = o.producer({"allow.auto.create.topics": False, "topic.metadata.propagation.max.ms": 500} | report)
    producer.produce(f"{topic}-missing", b"x")
    producer.flush(PATIENCE_S)
    o.call("missing topic", producer.produce, f"{topic}-missing", b"x")


@scenario
def linger_purge_and_close(o):
    topic = o.topic()
    settings = {"linger.ms": 20_000, "on_delivery": o.callback("report")}
    producer = o.producer(settings)
    producer.produce(topic, b"flushed")
    o.see("lingers", producer.poll(1))
    o.see("flush", producer.flush(15))
    producer.produce(topic, b"purged", partition=0)
    producer.purge()
    time.sleep(0.5)
    producer.flush(PATIENCE_S)
    producer.produce(topic, b"closed")
    o.call("close", producer.close)
    o.call("after close", producer.produce, topic, b"x")
    o.call("close again", producer.close)
    with o.producer(settings) as producer:
        producer.produce(topic, b"with")
    producer = o.producer(settings)
    producer.produce(topic, b"deleted")
    del producer
    producer = o.producer({"acks": 0, "on_delivery": o.callback("acks=0")})
    o.call("batch", producer.produce_batch, topic, [{"value": b"1"}, {"value": "2", "key": "k"}])
    producer.flush(PATIENCE_S)
    time.sleep(0.5)
    read_all(o, "topic")


@scenario
def wrong_settings(o):
    def create(make, settings):
        make(settings)

    for settings in (
        {"acks": "some"},
        {"linger.ms": -1},
        {"enable.idempotence": "maybe"},
        {"enable.idempotence": True, "acks": 1},
        {"enable.idempotence": True, "max.in.flight": 6},
        {"enable.idempotence": True, "retries": 0},
        {"transactional.id": "a", "enable.idempotence": False},
        {"transactional.id": "a", "message.timeout.ms": 70_000},
        {"linger.ms": 1000, "message.timeout.ms": 500},
        {"compression.type": "rar"},
        {"group.id": "only a consumer has it", "acks": "all", "linger.ms": 0.5},
        {"error_cb": 5},
        {"on_delivery": None},
        {"bootstrap_servers": "kafka-1"},
        {"retries": None},
        {"metadata.recovery.strategy": "none"},
    ):
        o.call(f"producer {settings}", create, o.producer, settings)
    for settings in (
        {"auto.offset.reset": "none"},
        {"max.poll.interval.ms": 1000},
        {"partition.assignment.strategy": "range,cooperative-sticky"},
        {"partition.assignment.strategy": "fair"},
        {"sasl.jaas.config": "x"},
        {"ssl.truststore.location": "x"},
        {"sasl.user": "x"},
        {"log_level": "INFO"},
        {"fetch.max.bytes": 1000},
        {"acks": 1, "enable.auto.commit": "false", "auto.offset.reset": "smallest"},
    ):
        o.call(f"consumer {settings}", create, o.consumer, settings)
    o.call("no group", create, confluent_kafka.Consumer, o.common)


@scenario
def wrong_calls(o):
    o.call("callback is None", o.consumer().subscribe, [o.name], on_assign=None)
    o.call("timeout with its name", o.producer().init_transactions, timeout=1)
    o.lines[-1] = o.lines[-1].partition("(")[0]  # Python makes the text
    admin = o.admin()
    admin.list_topics(o.name, PATIENCE_S)
    o.until(lambda: o.name in admin.list_topics(timeout=PATIENCE_S).topics)
    o.call("create after list_topics", admin.create_topics([NewTopic(o.name, 6)])[o.name].result)
    producer = o.producer()
    producer.produce(o.name, callback=None, on_delivery=o.callback("ignored"))
    producer.flush(PATIENCE_S)


@scenario
def messages_are_those_of_the_library(o):
    results, producer = [], transactional(o)
    consumer = o.consumer({"enable.auto.commit": False, "on_commit": lambda *result: results.append(result)})
    consumer.subscribe([o.topic(records=1)])
    message = consumer.poll(PATIENCE_S)
    o.see("pickled", pickle.loads(pickle.dumps(message)) == message, type(message) is Message)  # its own
    consumer.commit(message, asynchronous=False)
    o.see("leader epoch", consumer.committed([o.at()], PATIENCE_S)[0].leader_epoch)
    o.see("built", consumer.commit(Message(topic=o.name, partition=0, offset=4), asynchronous=False))
    message.set_topic("retries")
    o.see("another topic", message)
    consumer.commit(offsets=[o.at(1), o.at(1, partition=7)])
    o.until(lambda: results, consumer)
    error, result = results[0]
    o.see("one fails", error, sorted(result), o.at(partition=7) in result, repr(max(result)))
    producer.begin_transaction()
    offsets = [TopicPartition(o.name, 0, 1, "checkpoint")]
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), PATIENCE_S)
    producer.commit_transaction(PATIENCE_S)
    o.see("text", consumer.committed([o.at()], PATIENCE_S)[0].metadata)
    consumer.close()


@scenario
def statistics(o):
    reports = []
    settings = {"statistics.interval.ms": 100, "stats_cb": lambda text: reports.append(json.loads(text))}

    def partition():
        return reports[-1]["topics"][o.name]["partitions"]["0"] if reports and reports[-1]["topics"] else {}

    consumer = o.consumer(settings | {"enable.auto.commit": False})
    consumer.subscribe([o.topic(records=3)])
    consumer.commit(consumer.consume(3, PATIENCE_S)[0], asynchronous=False)
    o.until(lambda: partition().get("committed_offset") == 1, consumer)
    consumer.close()
    whole = reports[-1]
    [broker] = [one for one in whole["brokers"].values() if one["nodeid"] >= 0]
    for fields in (whole, broker, broker["rtt"], whole["topics"][o.name], partition(), whole["cgrp"]):
        o.see("fields", sorted(fields))
    o.see("states", whole["type"], broker["state"], whole["cgrp"]["join_state"], whole["cgrp"]["assignment_size"])
    for name in ("app_offset", "stored_offset", "lo_offset", "ls_offset", "consumer_lag", "consumer_lag_stored"):
        o.see(name, partition()[name])
    producer = transactional(o, settings | {"linger.ms": 50_000})
    producer.begin_transaction()
    producer.produce(o.name, b"12345")
    o.until(lambda: reports[-1]["msg_cnt"], producer)
    o.see("producer", reports[-1]["msg_size"], reports[-1]["eos"]["txn_state"], sorted(reports[-1]["eos"]))


@scenario
def serializers(o):
    topic = o.topic()
    serializers = {"key.serializer": StringSerializer(), "value.serializer": IntegerSerializer()}
    producer = confluent_kafka.SerializingProducer(o.common | serializers)
    producer.produce(topic, "key", 7)
    producer.flush(PATIENCE_S)
    o.write(topic, b"no number")
    deserializers = {"key.deserializer": StringDeserializer(), "value.deserializer": IntegerDeserializer()}
    consumer = confluent_kafka.DeserializingConsumer(o.consumer_settings() | deserializers)
    consumer.subscribe([topic])
    message = consumer.poll(PATIENCE_S)
    o.see("read", message.key(), message.value(), isinstance(consumer, confluent_kafka.Consumer))
    o.call("wrong value", consumer.poll, PATIENCE_S)
    consumer.close()
    o.committed()


@scenario
def topics(o):
    admin, name = o.admin(), o.name
    for label, new, options in (
        ("validate", NewTopic(name, 2), {"validate_only": True}),
        ("create", NewTopic(name, num_partitions=2, replication_factor=1, config={"retention.ms": 10**9}), {}),
        ("again", NewTopic(name, 2), {}),
        ("too many replicas", NewTopic(f"{name}-2", 1, 9), {}),
    ):
        o.call(label, admin.create_topics([new], **options)[new.topic].result)
    nowhere = {"bootstrap.servers": "", "log_level": 0}
    o.call("client is deleted", confluent_kafka.admin.AdminClient(nowhere).delete_topics([name])[name].result)
    o.call("grow", admin.create_partitions([NewPartitions(name, 3)])[name].result)
    found = admin.list_topics(timeout=PATIENCE_S)
    last = found.topics[name].partitions[2]
    o.see("list", list(found.brokers), found.topics[name].error, last.id, last.leader, last.replicas, last.isrs)
    o.see("one", list(o.producer().list_topics(name, PATIENCE_S).topics))
    known, unknown = admin.describe_configs([ConfigResource("topic", one) for one in (name, f"{name}-2")]).values()
    for config in map(known.result().get, ("retention.ms", "cleanup.policy")):
        o.see("config", config.name, config.value, config.source, bool(config.is_default), sorted(config.synonyms))
    o.call("configs of no topic", unknown.result)
    o.call("delete", admin.delete_topics([name])[name].result)
    o.call("delete again", admin.delete_topics([name])[name].result)
    o.see("missing", o.consumer().list_topics(name, PATIENCE_S).topics[name].error)


def transactional(o, settings=None):
    producer = o.producer({"transactional.id": o.name} | (settings or {}))
    producer.init_transactions(PATIENCE_S)
    return producer


@scenario
def transactions(o):
    topic = o.topic(config={"max.message.bytes": "500"})
    o.call("no id", o.producer().init_transactions, 1)
    producer = o.producer({"transactional.id": o.name, "on_delivery": o.callback("report"), "linger.ms": 5000})
    o.call("begin too early", producer.begin_transaction)
    o.call("init", producer.init_transactions, PATIENCE_S)
    o.call("init again", producer.init_transactions, PATIENCE_S)
    o.call("produce outside", producer.produce, topic, b"x")
    o.call("commit outside", producer.commit_transaction, PATIENCE_S)
    o.call("abort outside", producer.abort_transaction, PATIENCE_S)
    producer.begin_transaction()
    o.call("begin twice", producer.begin_transaction)
    o.call("commit nothing", producer.commit_transaction, PATIENCE_S)
    producer.begin_transaction()
    producer.produce(topic, b"committed")
    o.call("commit", producer.commit_transaction, PATIENCE_S)
    producer.begin_transaction()
    producer.produce(topic, b"aborted")
    producer.flush(PATIENCE_S)
    producer.produce(topic, b"never sent")
    o.call("abort", producer.abort_transaction, PATIENCE_S)
    producer.begin_transaction()
    producer.produce(topic, b"x" * 1000)
    o.call("commit after an error", producer.commit_transaction, PATIENCE_S)
    o.call("produce after an error", producer.produce, topic, b"x")
    o.call("begin after an error", producer.begin_transaction)
    o.call("abort", producer.abort_transaction, PATIENCE_S)
    producer.begin_transaction()
    producer.produce(topic, b"last", on_delivery=lambda error, _: o.see("report", error))
    o.call("commit after a gap in the sequence numbers", producer.commit_transaction, PATIENCE_S)
    producer.abort_transaction(PATIENCE_S)
    producer.begin_transaction()
    producer.produce(topic, b"last", on_delivery=lambda error, _: o.see("report", error))
    o.call("commit", producer.commit_transaction, PATIENCE_S)
    time.sleep(0.5)
    read_all(o, "committed")
    read_all(o, "uncommitted", {"isolation.level": "read_uncommitted"})


@scenario
def offsets_in_transactions(o):
    topic = o.topic(records=3)
    consumer, producer = o.consumer({"enable.auto.commit": False}), transactional(o)
    consumer.subscribe([topic])
    for end in (producer.abort_transaction, producer.commit_transaction):
        consumer.poll(PATIENCE_S)
        producer.begin_transaction()
        positions = consumer.position(consumer.assignment())
        o.call("send", producer.send_offsets_to_transaction, positions, consumer.consumer_group_metadata(), PATIENCE_S)
        end(PATIENCE_S)
        o.committed()
    stale = consumer.consumer_group_metadata()
    consumer.close()
    producer.begin_transaction()
    o.call("no offset", producer.send_offsets_to_transaction, [o.at()], stale, PATIENCE_S)
    o.call("not a member", producer.send_offsets_to_transaction, [o.at(3)], stale, PATIENCE_S)
    o.call("commit", producer.commit_transaction, PATIENCE_S)
    o.call("abort", producer.abort_transaction, PATIENCE_S)
    o.committed()


@with_faults
def broker_is_down(o):
    topic, errors = o.topic(), []
    impatient = o.producer({"message.timeout.ms": 1000, "on_delivery": o.callback("impatient")})
    patient = o.producer({"on_delivery": o.callback("patient"), "error_cb": errors.append})
    in_transaction = transactional(o)
    for producer in (impatient, patient):
        producer.list_topics(topic, PATIENCE_S)
    in_transaction.begin_transaction()
    in_transaction.produce(topic, b"in a transaction")
    in_transaction.flush(PATIENCE_S)
    o.broker.kill()
    impatient.produce(topic, b"lost", partition=0)
    patient.produce(topic, b"late", on_delivery=lambda error, _: o.see("patient", error))
    o.see("flush", patient.flush(0.5))
    impatient.flush(PATIENCE_S)
    o.until(lambda: any(error.code() == KafkaError._ALL_BROKERS_DOWN for error in errors), patient)
    o.call("list", patient.list_topics, timeout=0.2)
    o.call("commit", in_transaction.commit_transaction, 0.2)
    o.call("abort", in_transaction.abort_transaction, 0.2)
    o.broker.restart()
    o.see("flush", patient.flush(PATIENCE_S))
    o.call("commit again", in_transaction.commit_transaction, PATIENCE_S)
    time.sleep(0.5)
    read_all(o, "topic")


@with_faults
def retries(o):
    """The broker is paused while it has a request. The client sends it again, and the broker writes both or one."""
    topic = o.topic()
    for idempotent in (False, True):
        settings = {"enable.idempotence": idempotent, "request.timeout.ms": 500, "socket.timeout.ms": 1000}
        producer = o.producer(settings)
        producer.produce(topic, b"first")
        producer.flush(PATIENCE_S)
        o.broker.pause()
        producer.produce(topic, b"idempotent" if idempotent else b"plain", on_delivery=lambda e, _: o.see("report", e))
        time.sleep(3)
        o.broker.resume()
        producer.flush(PATIENCE_S)
    read_all(o, "topic")
