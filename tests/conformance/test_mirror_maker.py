"""MirrorMaker 2 runs between Tautolog and Apache Kafka, with the files of `docs/how-to/mirror-a-cluster.md`."""

import os
import subprocess
import time
from contextlib import ExitStack, closing, contextmanager
from itertools import count
from pathlib import Path

import pytest
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition

from conformance import runner
from support import reader
from support.forking import Served
from support.served import TIMEOUT_S
from tautolog.client.admin.groups import committed_offsets
from tautolog.client.cluster import Cluster
from tautolog.client.link import connect
from tautolog.experiments.systems.kafka import CACHE, POM, ApacheKafka, class_path

pytestmark = [pytest.mark.apache_kafka, pytest.mark.xdist_group("mirror-maker")]

GUIDE = Path(__file__).parents[2] / "docs" / "how-to" / "mirror-a-cluster.md"
MIRROR_VERSION = "4.3.0"
SETTINGS = {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "1"}
PARTITIONS = range(3)
DELETED = 50
"""Each partition begins at this offset. So an offset that is copied without a translation skips records."""
PATIENCE_S = 240


def mirror_jars():
    """A distribution of Apache Kafka has them. Otherwise Maven downloads them once."""
    if "KAFKA_HOME" in os.environ:
        return class_path()
    folder = CACHE.with_name(f"{MIRROR_VERSION}-mirror")
    if not (folder / "done").exists():
        folder.mkdir(exist_ok=True)
        pom = (
            POM.format(v=MIRROR_VERSION)
            .replace("kafka_2.13", "connect-mirror")
            .replace("kafka-tools", "connect-runtime")
        )
        (folder / "pom.xml").write_text(pom, "utf-8")
        goal = "dependency:copy-dependencies", f"-DoutputDirectory={folder}"
        subprocess.run(["mvn", "-q", "-B", "-f", folder / "pom.xml", *goal], check=True, timeout=600)
        (folder / "done").touch()
    return f"{folder}/*"


@pytest.fixture
def clusters(tmp_path):
    runner.need_kafka()
    kafka = ApacheKafka(tmp_path / "kafka", settings=SETTINGS, heap="256m")
    with Served(tmp_path / "tautolog", SETTINGS) as ours:
        try:
            kafka.start()
            yield ours, kafka
        finally:
            kafka.stop()


def config_of_the_guide(name, folder):
    """The guide shows `move.properties` whole, and `sites.properties` as a change of its copy."""
    steps = reader.steps(GUIDE.read_text("utf-8"))
    (original,) = (step.text for step in steps if "file" in step.marks)
    path = folder / name
    path.write_text(original, "utf-8")
    for step in steps:
        if step.marks.get("edit") == name:
            reader.edit(path, step.text)
    return path.read_text("utf-8")


@contextmanager
def mirror_maker(name, ours, kafka):
    text = config_of_the_guide(name, kafka.folder)
    text = text.replace("127.0.0.1:9092", ours.bootstrap).replace("kafka.example.com:9092", kafka.bootstrap)
    (kafka.folder / name).write_text(text.replace("factor = 3", "factor = 1"), "utf-8")
    command = kafka.java("512m", "org.apache.kafka.connect.mirror.MirrorMaker", str(kafka.folder / name))
    command[command.index("-cp") + 1] = mirror_jars()
    with subprocess.Popen(command) as process:
        try:
            yield
        finally:
            process.kill()


def until(condition, work=lambda: time.sleep(0.5)):
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline
        work()


class Site:
    """The clients of the application on one cluster. Record n is in partition n % 3."""

    def __init__(self, stack, bootstrap):
        self.bootstrap = bootstrap
        self.admin = stack.enter_context(closing(KafkaAdminClient(bootstrap_servers=bootstrap)))
        self.producer = stack.enter_context(closing(KafkaProducer(bootstrap_servers=bootstrap, acks="all")))
        self.written = []

    def create(self):
        self.admin.create_topics({"orders": {"num_partitions": len(PARTITIONS), "replication_factor": 1}})
        self.write(count(-DELETED * len(PARTITIONS)), DELETED * len(PARTITIONS))
        self.admin.delete_records({TopicPartition("orders", index): DELETED for index in PARTITIONS})
        self.written.clear()

    def write(self, numbers, how_many=6):
        new = [next(numbers) for _ in range(how_many)]
        for sent in [self.producer.send("orders", b"%d" % one, partition=one % len(PARTITIONS)) for one in new]:
            sent.get(TIMEOUT_S)
        self.written += new

    def member(self, topic, group, reset):
        options = {"group_id": group, "auto_offset_reset": reset, "enable_auto_commit": False}
        return closing(KafkaConsumer(topic, bootstrap_servers=self.bootstrap, **options))

    def has_progress(self, topic, group):
        with connect(Cluster(self.bootstrap, {})) as link:
            offsets = committed_offsets(link, group, [(topic, index) for index in PARTITIONS])
        return all(offsets.get((topic, index), 0) > 1 for index in PARTITIONS)


def read(consumer, into):
    into += [int(record.value) for records in consumer.poll(300).values() for record in records]
    consumer.commit()


def test_running_group_moves_to_apache_kafka_without_a_loss(clusters):
    numbers, before, after = count(), [], []
    with ExitStack() as stack:
        old, new = (Site(stack, cluster.bootstrap) for cluster in clusters)
        old.create()
        with mirror_maker("move.properties", *clusters):
            with old.member("orders", "billing", "earliest") as member:
                until(lambda: new.has_progress("orders", "billing"), lambda: (old.write(numbers), read(member, before)))
            old.write(numbers, 60)  # the group has not read these, and its next member must not skip them
            with new.member("orders", "billing", "latest") as member:
                until(lambda: after, lambda: (old.write(numbers), read(member, after)))
                until(lambda: set(old.written[-len(PARTITIONS) :]) <= set(after), lambda: read(member, after))
                new.write(numbers, 30)
                until(lambda: set(new.written) <= set(after), lambda: read(member, after))
    assert {*before, *after} == {*old.written, *new.written}
    for index in PARTITIONS:
        own = [number for number in after if number % len(PARTITIONS) == index]
        assert own[0] > index, "the group continues, and does not begin again"
        assert own == list(range(own[0], own[-1] + 1, len(PARTITIONS)))


def test_two_sites_copy_records_and_offsets_in_both_directions(clusters):
    numbers = count()
    with ExitStack() as stack:
        sites = {name: Site(stack, cluster.bootstrap) for name, cluster in zip(("east", "west"), clusters, strict=True)}
        other = {"east": sites["west"], "west": sites["east"]}
        seen = {name: [] for name in sites}
        for site in sites.values():
            site.create()
        stack.enter_context(mirror_maker("sites.properties", *clusters))
        for name, site in sites.items():
            with site.member("orders", f"of-{name}", "earliest") as member:
                until(
                    lambda name=name: other[name].has_progress(f"{name}.orders", f"of-{name}"),
                    lambda name=name, site=site, member=member: (site.write(numbers), read(member, seen[name])),
                )
            site.write(numbers, 60)
            with other[name].member(f"{name}.orders", f"of-{name}", "latest") as member:
                until(
                    lambda name=name, site=site: set(site.written[-len(PARTITIONS) :]) <= set(seen[name]),
                    lambda name=name, member=member: read(member, seen[name]),
                )
            assert set(seen[name]) == set(site.written)
        for name, site in sites.items():
            copied = next(one for one in sites if one != name)
            assert {topic for topic in site.admin.list_topics() if "orders" in topic} == {"orders", f"{copied}.orders"}
