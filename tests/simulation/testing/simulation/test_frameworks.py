"""Services on public frameworks run unchanged under faults, with the addresses that they have in their code."""

from __future__ import annotations

import json
import sqlite3
import sys
import time
from contextlib import closing

import pytest
from confluent_kafka import Producer

from support.sizes import seeds
from tautolog.testing.simulation.runtime.injector import DEFAULT

pytestmark = pytest.mark.slow

ORDERS = 12
FAULTS = {"faults": DEFAULT, "fault_seconds": 6, "most_faults": 3, "seeds": seeds(1, 20), "limit_seconds": 600}
STORE = """
    import sqlite3

    def save(order):
        with sqlite3.connect("shop.db") as database:
            database.execute("INSERT OR IGNORE INTO charge (id) VALUES (?)", [order["id"]])
"""


def charged():
    with closing(sqlite3.connect("shop.db")) as database:
        return database.execute("SELECT id FROM charge").fetchall()


def each_order_is_charged(
    *program, encode=lambda _world, order: json.dumps(order), then=lambda _kafka: None, has_group=True
):
    """A test that also kills the program once by itself, because a seed may draw no kill."""

    def test(world):
        kafka = world.kafka(topics={"orders": 2}, aliases="localhost:9092")
        with closing(sqlite3.connect("shop.db")) as database:
            database.execute("CREATE TABLE charge (id INTEGER PRIMARY KEY)")
        values = [encode(world, {"id": number}) for number in range(ORDERS)]
        shop = world.host("shop").run(*program)
        producer = Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
        for number, value in enumerate(values):
            producer.produce("orders", value, key=f"customer-{number % 3}")
            producer.flush()
            if number == ORDERS // 2:
                assert world.until(charged)
                shop.restart()
        then(kafka)
        if has_group:
            world.settled(120)  # it does not count the five minutes that a client waits for a join lost in a power cut
        else:
            world.healed()
            world.until(lambda: len(charged()) == ORDERS, 120)
        assert charged() == [(number,) for number in range(ORDERS)]

    return test


def test_service_has_time_for_a_join_that_a_power_cut_has_taken(project):
    project.write(
        store=STORE,
        service="""
        import json

        from confluent_kafka import Consumer
        from store import save

        consumer = Consumer({"bootstrap.servers": "localhost:9092", "group.id": "shop", "auto.offset.reset": "earliest"})
        consumer.subscribe(["orders"])
        while True:
            save(json.loads(consumer.poll().value()))
        """,
    )

    def cut_power(kafka):
        time.sleep(1)  # the join of the second run waits until the session of the first has ended
        kafka.brokers[0].power_off()
        kafka.brokers[0].restart()

    assert not project.failure(each_order_is_charged("service", then=cut_power), limit_seconds=FAULTS["limit_seconds"])


def test_arroyo(project):
    project.write(
        store=STORE,
        service="""
        import json, signal

        from arroyo.backends.kafka import KafkaConsumer, build_kafka_consumer_configuration
        from arroyo.commit import ONCE_PER_SECOND
        from arroyo.processing import StreamProcessor
        from arroyo.processing.strategies import CommitOffsets, ProcessingStrategyFactory, RunTaskInThreads
        from arroyo.types import Topic
        from store import save

        class Charging(ProcessingStrategyFactory):
            def create_with_partitions(self, commit, partitions):
                return RunTaskInThreads(lambda one: save(json.loads(one.payload.value)), 2, 10, CommitOffsets(commit))

        config = build_kafka_consumer_configuration(
            {}, "shop", "earliest", bootstrap_servers=["localhost:9092"], override_params={"session.timeout.ms": 6000}
        )
        processor = StreamProcessor(KafkaConsumer(config), Topic("orders"), Charging(), ONCE_PER_SECOND)
        signal.signal(signal.SIGTERM, lambda *_: processor.signal_shutdown())
        processor.run()
        """,
    )
    assert not project.failure(each_order_is_charged("service"), **FAULTS)


FLOW = """
    import json

    import bytewax.operators as op
    from bytewax.connectors.kafka import KafkaSource
    from bytewax.dataflow import Dataflow
    from store import save

    flow = Dataflow("shop")
    orders = op.input("orders", flow, KafkaSource(["localhost:9092"], ["orders"]))
    op.inspect("save", orders, lambda _, message: save(json.loads(message.value)))
"""
has_bytewax = pytest.mark.skipif(sys.version_info >= (3, 13), reason="Bytewax has no wheel for this Python")


@has_bytewax
def test_bytewax(project):
    """Its engine waits in real time whenever Kafka has no record, so the faults are short."""
    project.write(store=STORE, flow=FLOW)
    settings = FAULTS | {"fault_seconds": 1, "faults": ["kill"]}
    assert not project.failure(each_order_is_charged("bytewax.run", "flow:flow", has_group=False), **settings)


@has_bytewax
def test_bytewax_with_native_threads_is_refused(project):
    project.write(store=STORE, flow=FLOW)
    program = "bytewax.run", "flow:flow", "-w2"
    failure = project.failure(lambda world: world.host("shop").run(*program).result(), limit_seconds=0.5)
    assert "Bytewax with several workers, which are native threads, cannot run in the simulator" in failure


def test_kill_releases_rocksdb_and_loses_what_has_no_log(project):
    """Quix Streams keeps its state so. It needs an older confluent-kafka than these tests have."""
    project.write(
        service="""
        import time
        from rocksdict import Rdict, WriteOptions

        def main(found):
            state = Rdict("state")
            found.append((state.get("logged"), state.get("unlogged")))
            state["logged"] = 1
            options = WriteOptions()
            options.disable_wal = True
            state.put("unlogged", 1, options)
            time.sleep(1000)
        """
    )

    def test(world):
        found = []
        shop = world.host("shop").run("service:main", found)
        world.until(lambda: found)
        shop.restart()
        world.until(lambda: found[1:], 5)
        assert found == [(None, None), (1, None)]

    assert not project.failure(test, limit_seconds=10)


def test_sqlmodel_and_avro(project):
    project.write(
        service="""
        from confluent_kafka import DeserializingConsumer
        from confluent_kafka.schema_registry import SchemaRegistryClient
        from confluent_kafka.schema_registry.avro import AvroDeserializer
        from sqlmodel import Field, Session, SQLModel, create_engine

        class Charge(SQLModel, table=True):
            id: int = Field(primary_key=True)

        engine = create_engine("sqlite:///shop.db")
        consumer = DeserializingConsumer({
            "bootstrap.servers": "localhost:9092", "group.id": "shop", "auto.offset.reset": "earliest",
            "enable.auto.commit": False, "session.timeout.ms": 6000,
            "value.deserializer": AvroDeserializer(SchemaRegistryClient({"url": "http://localhost:8081"})),
        })
        consumer.subscribe(["orders"])
        while True:
            if (message := consumer.poll(1)) is not None:
                with Session(engine) as session:
                    session.merge(Charge(**message.value()))
                    session.commit()
                consumer.commit(message, asynchronous=False)
        """
    )
    schema, ids = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}), []

    def encode(world, order):
        if not ids:
            ids.append(world.schema_registry(aliases="localhost:8081").register("orders-value", schema))
        return b"\0" + ids[0].to_bytes(4) + bytes([2 * order["id"]])  # Avro's zigzag encoding of a small number

    assert not project.failure(each_order_is_charged("service", encode=encode), **FAULTS)
