"""Six real clients go through the situations in which a detail of a response can trap them, and meet our differences from Apache Kafka.

All scenarios share three brokers and one process for each client (`support/drivers/`). The clients go through a scenario side by side, each
with a topic of its own. `make nightly-kafka` runs the same with Apache Kafka, and each `is_kafka` here is a listed difference.
"""

import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from conformance import runner
from conformance.cluster import NUMBERS, ClusterTalk, Kafka, Ours
from support import drivers
from support.forking import Served
from support.served import wait_for
from tautolog.experiments.systems.kafka import VERSION
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages.describe_client_quotas import ComponentData, DescribeClientQuotasRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest
from tautolog.protocol.records.record import build, records
from tautolog.sim import requests

pytestmark = pytest.mark.slow

ALL = tuple(drivers.COMMANDS)
WITH_TRANSACTIONS = ("java", "librdkafka", "franz-go", "sarama", "kafkajs")
WITH_STATIC_MEMBERS = ("java", "librdkafka", "franz-go", "sarama")
WITH_KIP_848 = ("java", "librdkafka", "franz-go")

SETTINGS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.max.size": "2",
    "group.consumer.heartbeat.interval.ms": "300",
    "group.consumer.min.heartbeat.interval.ms": "300",
    "offsets.topic.num.partitions": "3",
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.num.partitions": "3",
    "transaction.state.log.replication.factor": "3",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "500",
    "auto.create.topics.enable": "false",
    "quota.window.num": "2",
    "log.initial.task.delay.ms": "0",
    "log.cleaner.backoff.ms": "500",
    "log.retention.check.interval.ms": "500",
    "remote.log.manager.task.interval.ms": "500",
}
KEYS = [*"abzczzzzzzzzdzz", "last"]
KEPT = [0, 1, 3, 12, 14, 15]
"""A segment has three records, so two segments lose all of theirs, and two others their last one."""
EARLIEST_LOCAL = -4


def tiering_of_kafka(folder):
    """Apache Kafka needs a plugin for tiered storage. Its own tests have one that writes to a folder."""
    artifact = f"-Dartifact=org.apache.kafka:kafka-storage:{VERSION}:jar:test-fixtures"
    command = ["mvn", "-q", "-B", "dependency:copy", artifact, f"-DoutputDirectory={folder / 'plugin'}"]
    subprocess.run(command, cwd=folder, check=True, timeout=600)
    return {
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
        "remote.log.storage.manager.class.path": f"{folder}/plugin/*",
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rlmm.config.remote.log.metadata.topic.num.partitions": "1",
        "rsm.config.dir": str(folder),
    }


@pytest.fixture(scope="module", params=["ours", pytest.param("apache_kafka", marks=pytest.mark.apache_kafka)])
def cluster(request, tmp_path_factory):
    drivers.build()
    folder, store = tmp_path_factory.mktemp("brokers"), tmp_path_factory.mktemp("store")
    if request.param == "ours":
        with Served(folder, SETTINGS, brokers=3, arguments=["--remote-storage", str(store)]) as served:
            yield Ours(served)
    else:
        runner.need_kafka()
        with runner.kafka_cluster(folder, SETTINGS | tiering_of_kafka(store)) as kafka:
            yield kafka


@pytest.fixture(scope="module")
def running(cluster):
    """The driver of each library. They know the addresses of one cluster."""
    started = {}
    yield started
    for driver in started.values():
        driver.end()


class Application:
    """The clients of one library in one scenario. They have one topic and one group."""

    def __init__(self, stack, cluster, driver, scenario):
        self.stack, self.driver, self.library = stack, driver, driver.name
        self.is_kafka = isinstance(cluster, Kafka)
        self.admin = stack.enter_context(closing(ClusterTalk(f"{scenario}.{driver.name}", cluster)))
        self.group, self.topic = self.admin.name, None

    def create(self, partitions=1):
        self.topic = self.admin.topic("topic", *[list(NUMBERS)] * partitions)

    def producer(self, name="producer", **settings):
        return self._open(self.driver, "producer", name, settings)

    def consumer(self, name="consumer", driver=None, **settings):
        return self._open(driver or self.driver, "consumer", name, settings | {"group": self.group})

    def _open(self, driver, kind, name, settings):
        client = drivers.Client(driver, kind, f"{self.group}.{name}", self.topic, **settings)
        return self.stack.enter_context(closing(client))

    def stored(self, brokers=NUMBERS):
        """The committed offset of each partition. Only the coordinator responds without an error."""

        def of_coordinator():
            answers = (self.admin.quietly(OffsetFetchRequest(self.group, None), 7, str(one)) for one in brokers)
            return [answer for answer in answers if answer.error_code == 0]

        topics = wait_for(of_coordinator)[0].topics
        return {one.partition_index: one.committed_offset for topic in topics for one in topic.partitions}


def side_by_side(applications, step):
    """Run a step of a scenario for each application, and report all that fail."""
    with ThreadPoolExecutor(len(applications)) as pool:
        errors = {one.library: pool.submit(step, one) for one in applications}
    if errors := {library: done.exception() for library, done in errors.items() if done.exception()}:
        raise ExceptionGroup(f"{step.__name__} fails with {', '.join(errors)}", list(errors.values()))


@pytest.fixture
def scenario(request):
    """The beginning of the names of its topics, groups and clients."""
    return re.sub(r"\W", ".", request.node.name)


@pytest.fixture
def applications(cluster, running, scenario, tmp_path_factory):
    """`applications(libraries)` returns one for each. A driver that an earlier scenario has left stuck starts again."""
    bootstrap = ",".join(f"{host}:{port}" for host, port in cluster.addresses)
    for library in ALL:
        if library in running and running[library].stuck:
            running.pop(library).end()
        if library not in running:
            running[library] = drivers.Driver(library, bootstrap, tmp_path_factory.mktemp(library) / "log")
    made = []

    def make(libraries=ALL):
        made.extend(Application(ExitStack(), cluster, running[library], scenario) for library in libraries)
        return made

    yield make
    side_by_side(made, lambda application: application.stack.close())


@pytest.fixture
def admin(cluster, scenario):
    with closing(ClusterTalk(scenario, cluster)) as talk:
        yield talk


def configure(admin, name, configs):
    assert admin.quietly(requests.alter_configs(name, configs), 1, "1").responses[0].error_code == 0


def set_quota(admin, kind, name, key, value):
    """Set a quota, or remove it with None. Wait until all brokers know it."""
    entity, change = quotas.AlterClientQuotasRequestEntityData(kind, name), quotas.OpData(key, value or 0.0, not value)
    body = quotas.AlterClientQuotasRequest([quotas.AlterClientQuotasRequestEntryData([entity], [change])])
    assert admin.quietly(body, 1, "1 setup").entries[0].error_code == 0
    asked = DescribeClientQuotasRequest([ComponentData(kind, 0, name)], False)
    wait_for(lambda: all(bool(admin.quietly(asked, 1, f"{one} setup").entries) == bool(value) for one in NUMBERS))


def append(admin, topic, key, partition=0):
    """Write a record to a topic that broker 1 leads. A new leader may need a moment."""
    body = requests.produce(topic, build([(key.encode(), bytes(250))], timestamp=1), partition, timeout_ms=15_000)
    while error := admin.quietly(body, 9, "1").responses[0].partition_responses[0].error_code:
        assert error in {ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}


def send_without_metadata(producer, key):
    """A write of kafka-go fails while it has no metadata of the topic, so its application must send again."""
    if producer.driver.name == "kafka-go":
        wait_for(lambda: producer.try_to_send(key) is None)
    else:
        producer.send(key)


# -- kinds of logs


@pytest.mark.parametrize("tiered", [False, True], ids=["local", "tiered"])
def test_compacted_topic_of_several_segments(admin, applications, tiered):
    """It has batches that the cleaner has emptied. If it is tiered, one fetch needs the object store for several partitions."""
    partitions = range(2)
    topic = admin.topic("topic", *([1] for _ in partitions), internal_segment_bytes="1024", retention_ms="-1")

    def first_offset(partition, start):
        answer = admin.quietly(requests.fetch(topic, start, partition, max_wait_ms=0), 11, "1")
        return next(one.offset for one in records(answer.responses[0].partitions[0].records) if one.offset >= start)

    def local_start(partition):
        answer = admin.quietly(requests.list_offsets(topic, EARLIEST_LOCAL, partition), 8, "1")
        return answer.topics[0].partitions[0].offset

    for partition in partitions:
        for key in KEYS:
            append(admin, topic, key, partition)
    configure(
        admin, topic, {"cleanup.policy": "compact"}
    )  # after the last write, so it runs once and joins no segments
    wait_for(lambda: all(first_offset(partition, 13) == 14 for partition in partitions))
    if tiered:
        configure(admin, topic, {"cleanup.policy": "delete"})
        configure(admin, topic, {"remote.storage.enable": "true", "local.retention.bytes": 0})
        wait_for(lambda: all(local_start(partition) >= KEPT[-1] for partition in partitions))

    def read(application):
        application.topic = topic
        consumer = application.consumer()
        for partition in partitions:
            consumer.read_until("last", partition)
            assert [one.offset for one in consumer.records if one.partition == partition] == KEPT

    side_by_side(applications(), read)


def test_batches_at_and_above_the_limit_of_a_fetch(applications):
    """We end a response with a whole batch, and we store a large compressed batch without reading it."""

    def write_and_read(application):
        application.create()
        plain, compressing = application.producer(), application.producer("gzip", compression="gzip")
        plain.send(*"abcde", size=6000)
        compressing.send("small")
        compressing.send("large", size=80_000)
        plain.send("last", size=40_000)
        assert application.consumer().read_until("last") == [*"abcde", "small", "large", "last"]

    side_by_side(applications(), write_and_read)


def test_aborted_transactions(admin, applications):
    """Five libraries have open transactions in one partition, and all six read it."""
    topic, everybody = admin.topic("topic", list(NUMBERS)), applications()
    rounds = {"aborted": "abort", "first": "commit", "reversed": "abort", "second": "commit"}
    producers, written = {}, []

    def connect(application):
        application.topic = topic
        if application.library in WITH_TRANSACTIONS:
            producers[application.library] = application.producer(timeout=120_000)

    def end_offset():
        return admin.quietly(requests.list_offsets(topic, -1), 4, "1").topics[0].partitions[0].offset

    side_by_side(everybody, connect)
    for name, ending in rounds.items():
        for library in WITH_TRANSACTIONS:
            producers[library].do("begin")
            producers[library].send(f"{name}.{library}", size=10)
            written.append(f"{name}.{library}")
        for library in WITH_TRANSACTIONS[:: -1 if name == "reversed" else 1]:
            producers[library].do(ending)
            written.append("marker")
            wait_for(lambda: end_offset() == len(written))
    append(admin, topic, "last")
    committed = [offset for offset, key in enumerate(written) if key.startswith(("first", "second"))]
    # Two libraries deliver aborted records, also on Apache Kafka. kafka-go skips nothing, not even markers. KafkaJS expects the aborted
    # transactions of a response in the order of their beginnings, and they are in that of their ends.
    faults = {
        "kafka-go": range(len(written)),
        "kafkajs": sorted([*committed, *(written.index(f"reversed.{one}") for one in WITH_TRANSACTIONS[:-1])]),
    }

    def read(application):
        consumer = application.consumer()
        consumer.read_until("last")
        assert [one.offset for one in consumer.records] == [*faults.get(application.library, committed), len(written)]

    side_by_side(everybody, read)


def test_commit_of_a_transaction_that_has_timed_out(applications):
    def commit_late(application):
        application.create()
        producer, consumer = application.producer(timeout=5000), application.consumer()
        producer.do("begin")
        producer.send("late")
        append(application.admin, application.topic, "last")
        assert consumer.read_until("last") == ["last"]  # it is behind the open transaction, so that one has ended
        error = producer.attempt("commit")
        assert error is not None
        if application.library == "java":
            assert ("InvalidTxnStateException" if application.is_kafka else "ProducerFencedException") in error

    side_by_side(applications(WITH_TRANSACTIONS), commit_late)


def test_topic_that_is_created_again(applications):
    """The producer goes on with its sequence numbers, and the group must forget its offsets."""

    def go_on(application):
        application.create()
        producer, consumer = application.producer(), application.consumer(refresh=1000)
        producer.send(*"abc")
        consumer.read_until("c")
        assert consumer.store({0: 3}) is None
        wait_for(lambda: application.stored() == {0: 3})
        assert application.admin.quietly(requests.delete_topic(application.topic), 6, "1").responses[0].error_code == 0
        wait_for(lambda: application.stored() == {})
        application.create()
        # Two libraries do not go on, also on Apache Kafka. franz-go refuses the new topic id on purpose. The consumer of kafka-go waits
        # until the new topic reaches its old position.
        if application.library == "franz-go":
            assert "UNKNOWN_TOPIC_ID" in producer.try_to_send("refused")
            producer = application.producer("next-producer")
        send_without_metadata(producer, "new")
        if application.library not in {"franz-go", "kafka-go"}:
            consumer.read_until("new")
        consumer.close()
        assert application.consumer("next").read_until("new") == ["new"]

    side_by_side(applications(), go_on)


# -- groups


def two_members(application, first=None, second=None):
    """Return a producer, a member that has read the record `0` of two partitions, and a member that is joining. No offset is stored."""
    application.create(partitions=2)
    producer, old = application.producer(), application.consumer("old", **first or {})
    for partition in (0, 1):
        producer.send("0", partition=partition)
        old.read_until("0", partition)
    new = application.consumer("new", **second or {})
    return producer, old, new


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_rebalance_with_a_late_commit(applications, protocol):
    """A member commits all positions that it remembers, and one of them is that of a partition that it has lost."""
    settings = {} if protocol == "classic" else {"protocol": protocol}

    def commit_late(application):
        producer, old, new = two_members(application, settings, settings)
        lost = new.first_record().partition
        kept = 1 - lost
        for member, partition in ((new, lost), (old, kept)):
            producer.send("1", partition=partition)
            member.read_until("1", partition)
        errors = []

        def commit(member, offsets, partition):
            """A member that is still ending its rebalance may be refused."""
            errors.append(member.store(offsets))
            return application.stored().get(partition) == offsets[partition]

        wait_for(lambda: commit(new, {lost: 2}, lost))
        wait_for(lambda: commit(old, {kept: 2, lost: 1}, kept))
        refused = protocol == "consumer" and not application.is_kafka
        assert (errors[-1] is not None) == refused
        # Sarama does not send the offset of a lost partition
        assert application.stored()[lost] == (2 if refused or application.library == "sarama" else 1)
        for member, partition in ((new, lost), (old, kept)):
            producer.send("2", partition=partition)
            member.read_until("2", partition)
        assert (set(old.keys(lost)), new.keys(kept)) == ({"0"}, [])
        assert protocol == "classic" or old.keys(kept) == new.keys(lost) == [*"012"]

    side_by_side(applications(ALL if protocol == "classic" else WITH_KIP_848), commit_late)


def test_classic_group_gets_a_member_of_kip_848(applications, running):
    """The new member is refused if an old one could not go on: the subscription of kafka-go lacks a field of its version.

    Apache Kafka also refuses it if an assignment has user data, as those of Sarama's sticky assignor have.
    """

    def convert(application):
        producer, old, new = two_members(application, second={"driver": running["librdkafka"], "protocol": "consumer"})
        if application.library == "kafka-go" or (application.is_kafka and application.library == "sarama"):
            new.wait_for(lambda: any("The group id does not exist" in one for one in new.problems))
            for partition in (0, 1):
                producer.send("1", partition=partition)
                old.read_until("1", partition)
            return
        lost = new.first_record().partition
        for member, partition in ((new, lost), (old, 1 - lost)):
            producer.send("1", partition=partition)
            member.read_until("1", partition)
        assert "1" not in old.keys(lost)

    side_by_side(applications(), convert)


def test_subscription_with_a_regular_expression(applications):
    def subscribe(application):
        application.create()
        application.producer().send("a", "last")
        consumer = application.consumer(protocol="consumer", pattern=f"{application.topic[:-1]}.*")
        assert consumer.read_until("last") == ["a", "last"]

    side_by_side(applications(WITH_KIP_848), subscribe)


def test_static_member_restarts_in_a_full_group(applications):
    def restart(application):
        _, _, new = two_members(application, {"instance": "old"}, {"instance": "new"})
        partition = new.first_record().partition
        new.close()
        again = application.consumer("again", instance="new")
        if application.is_kafka:
            again.wait_for(lambda: any("maximum" in one or "MAX_SIZE" in one for one in again.problems))
        else:
            again.read_until("0", partition)

    side_by_side(applications(WITH_STATIC_MEMBERS), restart)


# -- limits


def test_quota_slows_a_client_down_and_loses_nothing(applications):
    """The time is only a lower limit, which a busy machine cannot break: without the quota, each half takes a fraction of it."""
    keys, everybody = [*"abcdefg", "last"], applications()

    def limit(application):
        application.create()
        for name in ("producer", "consumer"):
            set_quota(application.admin, "client-id", f"{application.group}.{name}", f"{name}_byte_rate", 20_000.0)

    def exceed(application):
        producer = application.producer()
        began = time.monotonic()
        producer.send(*keys, size=10_000)
        written = time.monotonic()
        consumer = application.consumer()
        assert consumer.read_until("last") == keys
        assert min(written - began, time.monotonic() - written) > 1
        if not application.is_kafka:  # it never delivers a batch that is larger than the quota of a whole window
            application.producer("unlimited").send("large", size=50_000)
            consumer.read_until("large")

    side_by_side(everybody, limit)
    side_by_side(everybody, exceed)


def test_connections_above_the_creation_rate(admin, applications):
    """They wait for their turn. kafka-go would never read if they were closed, because it needs several connections in a row.

    This is the quota of an address, because Apache Kafka does not apply the rate of a broker to the listener that its brokers use.
    """
    everybody = applications()
    side_by_side(everybody, Application.create)

    def write_and_read(application):
        send_without_metadata(application.producer(), "last")
        application.consumer().read_until("last")

    set_quota(admin, "ip", "127.0.0.1", "connection_creation_rate", 4.0)
    try:
        side_by_side(everybody, write_and_read)
    finally:
        set_quota(admin, "ip", "127.0.0.1", "connection_creation_rate", None)


# -- leaders


def test_leader_moves_and_is_killed(cluster, applications):
    """The killed broker also coordinates some of the groups. A member that joins again reads again, because it has stored no offset."""
    everybody, clients = applications(), {}

    def move(application):
        application.create()
        producer, consumer = clients[application] = application.producer(), application.consumer()
        producer.send("first")
        consumer.read_until("first")
        assert application.admin.quietly(requests.reassign(application.topic, 0, [2, 3]), 0, "1").error_code == 0
        application.admin.led(application.topic, 2, [2, 3])
        producer.send("moved")
        consumer.read_until("moved")

    def go_on(application):
        producer, consumer = clients[application]
        producer.send("killed", "last")
        assert list(dict.fromkeys(consumer.read_until("last"))) == ["first", "moved", "killed", "last"]
        wait_for(lambda: consumer.store({0: 4}) is None and application.stored((1, 3)) == {0: 4})

    side_by_side(everybody, move)
    cluster.kill(2)
    try:
        side_by_side(everybody, go_on)
    finally:
        cluster.start(2)
