"""A transaction waits for its own syncs, however slow they are, and the producers of other topics do not wait for it."""

from contextlib import contextmanager

import pytest

from support.sizes import size
from tautolog.core.metadata.names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.partition.leader import leadership
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.net.server.node import Fsync
from tautolog.protocol.errors import ErrorCode
from tautolog.sim import requests
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.producer import Producer
from tautolog.sim.clients.transactions import TransactionalProducer
from tautolog.sim.cluster import Cluster
from tautolog.sim.scheduler import MILLISECOND
from tautolog.sim.world import World

pytestmark = pytest.mark.slow


@contextmanager
def started(brokers, fsync=Fsync.INTERVAL):
    settings = {"disk.stall.timeout.ms": "60000"}
    for topic in ("offsets.topic", "transaction.state.log"):
        settings |= {f"{topic}.num.partitions": "1", f"{topic}.replication.factor": str(brokers)}
    with World(Seeded(1)) as world:
        cluster = Cluster(world, brokers, settings, fsync)
        cluster.start()
        yield cluster


def create(cluster, topic, replicas):
    broker, body = cluster.brokers[0], requests.place_topic(topic, replicas)
    in_step(broker, lambda: broker.node.channel.send(19, (7, 7), body, lambda _outcome: None))
    cluster.wait(lambda: cluster.serving(topic, len(replicas) - 1), f"{topic} exists")


def in_step(broker, action):
    broker.loop.call_now(lambda _: broker.server.driver.step(lambda now: broker.node.durable(now, action)))


def repeat(cluster, interval_ms, action):
    def again(_):
        action()
        cluster.world.scheduler.after(interval_ms * MILLISECOND, again)

    again(None)


def slow_down(broker, *, sync_ms=0, file_ms=0):
    """A sync of logs takes `sync_ms`, and `file_ms` more for each file. The metadata stays fast."""
    schedule = broker.machine.schedule
    broker.machine.schedule = lambda sync, in_process: (
        schedule(sync, in_process)
        if sync._folder == METADATA_FOLDER
        else (sync_ms + file_ms * sync.targets) * MILLISECOND
    )


def leading(cluster, topic):
    return cluster.leader(topic).node.replicas.get(topic, 0)


def keep_busy(cluster, topic, interval_ms):
    """Let other ids write to the log of a coordinator."""
    broker, partition = cluster.leader(topic), leading(cluster, topic)
    repeat(
        cluster,
        interval_ms,
        lambda: in_step(broker, lambda: partition.append_internal([(b"x", None)], broker.node.now)),
    )


class Bank:
    """Commits transactions of one record, one after the other."""

    def __init__(self, cluster, *, version=1, with_offsets=False):
        self.commits, self._with_offsets = 0, with_offsets
        self._client = cluster.start_client(
            "bank", TransactionalProducer, transactional_id="bank", transaction_timeout_ms=600_000, version=version
        )
        self._client.act(self._client.node.initialise)
        cluster.wait(lambda: cluster.serving(TRANSACTIONS_TOPIC, 0), "there is a coordinator")
        # With several brokers, the coordinator does not lead the topic, so its requests cross the network.
        coordinator = cluster.leader(TRANSACTIONS_TOPIC).node.node_id
        self.replicas = sorted(range(1, len(cluster.brokers) + 1), key=lambda node_id: node_id == coordinator)
        create(cluster, "bank", [self.replicas])
        self._client.act(self._transfer)
        repeat(cluster, 100, self._poll)
        cluster.wait(lambda: self.commits, "a transaction is committed")

    def _transfer(self, now):
        producer = self._client.node
        producer.begin(now)
        producer.send(now, "bank", b"5", partition=0)
        if self._with_offsets:
            producer.send_offsets(now, "bank", {("bank", 0): 1}, -1, "")
        producer.end(now, commit=True)

    def _poll(self):
        for ended in self._client.node.take_ended():
            assert ended.outcome == "ok", ended
            self.commits += 1
            self._client.act(self._transfer)


def test_transaction_does_not_wait_for_the_periodic_sync_of_300_other_logs():
    with started(1) as cluster:
        bank, (broker,) = Bank(cluster), cluster.brokers
        paths = [f"clicks-{index}/log" for index in range(300)]
        repeat(cluster, 1000, lambda: [broker.disk.append(path, b"x") for path in paths])
        broker.disk.sync_all()
        slow_down(broker, file_ms=10)
        cluster.world.run_for(3000)
        before = bank.commits
        cluster.world.run_for(30_000)
        # Each step of a transaction waits for a slice of 0.32 s. Without slices, it would wait for 3 s.
        assert bank.commits - before >= 20
        broker.machine.power_off()
        assert min(map(broker.disk.size, paths)) >= 34 - 7, "two full syncs need 7 s"


def test_plain_producer_does_not_wait_for_a_follower_that_syncs_transactions():
    with started(3) as cluster:
        bank = Bank(cluster)
        create(cluster, "clicks", [bank.replicas])
        clicks = cluster.start_client("clicks", Producer, linger_ms=0)
        cluster.world.run_for(500)
        slow_down(cluster.brokers[bank.replicas[1] - 1], sync_ms=2000)
        before = bank.commits
        for _ in range(100):
            clicks.act(clicks.node.send, "clicks", b"x")
            cluster.world.run_for(50)
            assert [delivery.outcome for delivery in clicks.node.take()] == ["ok"]
            cluster.world.run_for(250)
        assert bank.commits > before
        assert len(leading(cluster, "bank").isr) == 3


@pytest.mark.quick("1-1")
@pytest.mark.parametrize(("brokers", "version"), size([(1, 1), (2, 2)], [(1, 1), (3, 1), (3, 2)]))
def test_retries_write_nothing_again_when_a_sync_takes_longer_than_their_timeouts(brokers, version):
    with started(brokers) as cluster:
        bank = Bank(cluster, version=version, with_offsets=True)
        keep_busy(cluster, TRANSACTIONS_TOPIC, 2000)
        slow_down(cluster.brokers[bank.replicas[0] - 1], sync_ms=6000)
        assert cluster.world.run_for(300_000, lambda: bank.commits == 3)
        for topic in ("bank", OFFSETS_TOPIC):
            markers = [bool(batch.is_control) for batch, _ in leading(cluster, topic).log.reader.batches(0)]
            assert markers[:5] == [False, True, False, True, False]


def test_transaction_ends_although_each_response_of_its_coordinator_waits_for_a_slow_sync():
    with started(3, Fsync.ALWAYS) as cluster:
        bank, coordinator = Bank(cluster), cluster.leader(TRANSACTIONS_TOPIC)
        repeat(cluster, 300, lambda: coordinator.disk.append("clicks/log", b"x"))
        slow_down(coordinator, sync_ms=2000)
        assert cluster.world.run_for(120_000, lambda: bank.commits == 3)


def test_slow_request_is_given_up_when_its_broker_is_fenced():
    with started(3) as cluster:
        sender, receiver = (broker for broker in cluster.brokers if not broker.node.quorum.leader)
        channel, outcomes = sender.node.verification._channel, []
        request = receiver.node.node_id, "test", 0, (9, 9), requests.produce("bank", None)
        receiver.pause()
        in_step(sender, lambda: channel.send_slow(*request, outcomes.append, usual_ms=1000))
        cluster.wait(lambda: sender.node.image.brokers[receiver.node.node_id].fenced, "the broker is fenced")
        assert not outcomes
        assert cluster.world.run_for(1001, lambda: outcomes)
        receiver.resume()
        cluster.world.run_for(1000)
        assert len(outcomes) == 1


def test_follower_that_always_syncs_confirms_the_coordinator():
    with started(3) as cluster:
        bank, coordinator, errors = Bank(cluster), cluster.leader(TRANSACTIONS_TOPIC), []
        for broker in cluster.brokers:
            slow_down(broker, sync_ms=200 + 30 * broker.node.node_id)
        keep_busy(cluster, TRANSACTIONS_TOPIC, 50)
        cluster.wait(lambda: bank.commits == 2, "a second transaction is committed")
        partition = leading(cluster, TRANSACTIONS_TOPIC)
        in_step(coordinator, lambda: leadership.confirm(coordinator.node, partition, lambda: True, errors.append))
        cluster.world.run_for(1500)
        assert errors == [ErrorCode.NONE]


def test_producer_starts_although_a_sync_takes_longer_than_the_commit_timeout():
    with started(1) as cluster:
        Bank(cluster)
        slow_down(cluster.brokers[0], sync_ms=6000)
        shop = cluster.start_client("shop", TransactionalProducer, transactional_id="shop")
        shop.act(shop.node.initialise)
        assert cluster.world.run_for(120_000, lambda: shop.node.producer_id >= 0)
