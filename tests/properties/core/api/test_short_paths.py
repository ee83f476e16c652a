"""The short paths for a caught-up consumer and a small Produce give what the long paths give.

Two clusters with the same seed get the same requests. One of them has no short path, and shares no part of a response.
Each response must have the same bytes, and leave in the same millisecond. At the end, the files, the metrics and the
logs are the same.
"""

import random
from collections import Counter
from functools import partial, wraps

import attrs
import pytest
from benchmarks.bugs import edits
from benchmarks.bugs.sets import bugs_of

from support.broker.permissions import AUTHORIZER, creating, deleting
from support.broker.stepper import WALL_MS
from support.bugs import chosen_bugs
from support.clusters.cluster_world import ClusterWorld
from support.sizes import seeds, size, sweep
from tautolog.core.api import produce
from tautolog.core.partition.fetch import fetches
from tautolog.core.partition.fetch.reads import read_partition
from tautolog.core.partition.produce import refused
from tautolog.core.runtime.node import Disconnect, Mute, Peer
from tautolog.core.runtime.ports import StorageFull
from tautolog.core.runtime.traffic import Traffic
from tautolog.protocol.codec import encode_response
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.records.control import ControlType, EndMarker
from tautolog.protocol.records.record import build
from tautolog.sim import probes, requests
from tautolog.sim.clients.scripts import key_of

pytestmark = pytest.mark.slow

REPLICAS = {"sole": [[1]] * 4, "pair": [[1, 2]] * 2}
PLACES = [(topic, index) for topic, replicas in REPLICAS.items() for index in range(len(replicas))]
CONFIGS = [
    {},
    {"flush.messages": "1"},
    {"flush.messages": "2"},
    {"message.timestamp.type": "LogAppendTime"},
    {"segment.ms": "300"},
]
TRANSACTION = 99, 0
STEPS = 400
BUGS = list(bugs_of("short-paths").values())
STALE = chosen_bugs("short-paths")


class World(ClusterWorld):
    """Two brokers with ACLs and metrics. `seen` has all that clients get, with its time. They use only broker 1."""

    def __init__(self, seed, *, has_short_paths):
        settings = AUTHORIZER | {"allow.everyone.if.no.acl.found": "true", "replica.lag.time.max.ms": "600"}
        super().__init__(seed, 2, synced=seed % 2 == 1, default_replication_factor=2, **settings)
        self.has_short_paths = has_short_paths
        self.seen = []
        self.start()
        self.broker = self.processes[1].broker

    def make_node(self, process):
        node = super().make_node(process)
        node.traffic = AllTraffic()
        node.has_short_paths = self.has_short_paths
        if not self.has_short_paths:
            node.fetches.take = partial(fetches.Fetches.take, node.fetches)
            node.fetches._shared_reads.find = lambda *_, **__: None
        return node

    def effect_left(self, process, effect):
        if type(effect) in {Mute, Disconnect}:
            self.seen.append((self.now_ms, effect))

    def request(self, peer, body, version, then):
        def responded(response):
            chunks = [] if response is None else encode_response(key_of(type(body)), version, peer.connection, response)
            self.seen.append((self.now_ms, b"".join(chunks)))
            if self.has_short_paths and response is not None:
                then(response)

        self.processes[1].request(body, version, responded, peer=peer, client_id=peer.principal)

    def state(self):
        """The files, the metrics and the logs, after a clean stop."""
        traffic = {
            topic: [getattr(of, name) for name in Traffic.__slots__] for topic, of in self.broker.traffic.items()
        }
        metrics = traffic, self.broker.kept_answers.limited, len(self.broker.fetches.waiting)
        process = self.processes[1]
        folders = [partition.log.folder for partition in self.broker.replicas.partitions.values()]
        vars(process.disk).pop("append", None)
        process.node.stop(self.instant())
        return {folder: process.disk.durable_files(folder) for folder in folders}, metrics, self.reports


class AllTraffic(dict):
    def __missing__(self, topic_id):
        return self.setdefault(topic_id, Traffic())


@attrs.define
class Consumer:
    """It follows the ends of its partitions, as librdkafka does."""

    peer: Peer
    version: int
    committed: bool
    offsets: dict[tuple[str, int], int]
    is_waiting: bool = False


class Clients:
    """Draws each step once, and takes it in both worlds. Only the responses of the first world move the clients."""

    def __init__(self, seed):
        self.rng = rng = random.Random(seed)
        self.worlds = [World(seed, has_short_paths=flag) for flag in (True, False)]
        self.first = self.worlds[0]
        self.steps = []
        self.consumers = []
        self.sequences = Counter()
        self.last_written = PLACES[0]
        self.endings = []
        """What ends each condition that makes the short paths give up, with the number of its step."""
        for topic in REPLICAS:
            self.create(topic)
        for number in range(1, 7):
            peer = Peer(number, "/client", principal=f"User:{rng.choice(['alice', 'bob'])}")
            places = PLACES if number % 2 else rng.sample(PLACES, rng.randint(1, 5))
            version = rng.choice([4, 11, 12, 16, 16, 18])
            self.consumers.append(Consumer(peer, version, number > 2, dict.fromkeys(sorted(places), 0)))

    def take_step(self):
        weights = {
            self.produce: 40,
            self.wait: 20,
            self.fetch: 20,
            self.delete_records: 6,
            self.transact: 6,
            self.disconnect: 1,
            self.move_leader: 1,
            self.replace_topic: 0.5,
            self.deny: 1.5,
            self.set_quota: 1,
            self.limit_fetches: 0.5,
            self.fill_disk: 1,
            self.crowd_responses: 1,
            self.pause_follower: 0.7,
            self.overtake: 0.5,
        }
        (step,) = self.rng.choices(list(weights), list(weights.values()))
        self.steps.append(step.__name__)
        step()
        while self.endings and self.endings[0][0] <= len(self.steps):
            self.endings.pop(0)[1]()
        self.in_both(lambda world: world.run(1))
        for consumer in self.consumers:
            if not consumer.is_waiting and self.rng.random() < 0.7:
                self.fetch(consumer)
        short, long = (world.seen for world in self.worlds)
        assert short == long, f"the responses differ after {self.steps[-8:]}"
        del short[:], long[:]

    def in_both(self, action):
        for world in self.worlds:
            action(world)

    def admin(self, body, version=None):
        self.in_both(lambda world: world.ask(1, body, version))

    def end_soon(self, ending):
        self.endings.append((len(self.steps) + self.rng.randint(1, 10), ending))

    def rarely(self, usual, *others):
        return self.rng.choice(others) if self.rng.random() < 0.03 else usual

    def partition(self, place):
        return self.first.broker.replicas.partitions.get(place)

    def topic_id(self, name):
        topic = self.first.broker.image.topics.get(name)
        return b"\x01" * 16 if topic is None else topic.topic_id

    # requests

    def fetch(self, consumer=None):
        consumer = consumer or self.rng.choice(self.consumers)
        if consumer.is_waiting:
            return
        places = list(consumer.offsets)
        first = self.rng.randrange(len(places))
        places = places[first:] + places[:first] + self.rarely([], places[:1], [("sole", 9)], [("missing", 0)])
        odd_place = self.rng.choice(places)
        topics = []
        for place in places:
            if not topics or topics[-1].topic != place[0] or (place is odd_place and self.rarely(0, 1)):
                topics.append(FetchTopic(place[0], self.topic_id(place[0])))
            topics[-1].partitions.append(self.position(consumer, place, may_be_odd=place is odd_place))
        body = FetchRequest(
            max_wait_ms=self.rarely(150, 0, -1),
            min_bytes=self.rarely(1, 0, 200),
            max_bytes=self.rarely(1 << 20, 0, 1, 100, 200),
            isolation_level=int(consumer.committed),
            session_epoch=self.rarely(-1, -1, 0),
            topics=self.rarely(topics, [], [*topics, FetchTopic("sole", self.topic_id("sole"))]),
            replica_id=self.rarely(-1, -1, 2) if consumer.version < 15 else -1,
        )
        consumer.is_waiting = True
        self.in_both(
            lambda world: world.request(consumer.peer, body, consumer.version, partial(self.fetched, consumer))
        )

    def position(self, consumer, place, *, may_be_odd):
        partition, offset = self.partition(place), consumer.offsets.get(place, 0)
        epoch = partition.leader_epoch if partition is not None and consumer.version > 11 else -1
        if not may_be_odd:
            return FetchPartition(place[1], epoch, offset, -1, -1, 1 << 20)
        epoch = self.rarely(epoch, epoch - 1, epoch + 1)
        offset = self.rarely(offset, offset - 1, offset - 2, offset + 1)
        return FetchPartition(place[1], epoch, offset, self.rarely(-1, 0, 5), -1, self.rarely(1 << 20, 0, 1, 100))

    def fetched(self, consumer, response):
        consumer.is_waiting = False
        for topic in response.responses:
            for data in topic.partitions:
                place = topic.topic, data.partition_index
                if place not in consumer.offsets:
                    continue
                if data.error_code:
                    consumer.offsets[place] = getattr(self.partition(place), "high_watermark", 0)
                elif data.records:
                    consumer.offsets[place] = data.last_stable_offset if consumer.committed else data.high_watermark

    def produce(self):
        rng = self.rng
        place = self.rarely(rng.choice(PLACES), ("sole", 9), ("__consumer_offsets", 0))
        self.last_written = place
        producer_id = rng.choice([-1, 7])
        count = rng.choice([1, 1, 3])
        sequence = max(self.sequences[place] + self.rarely(0, -1, 1), 0) if producer_id >= 0 else -1
        header = {"producer_id": producer_id, "producer_epoch": min(producer_id, 0), "base_sequence": sequence}
        values = [(None, rng.randbytes(self.rarely(10, 1400, 5000, 70_000)))] * count
        data = bytes(build(values, timestamp=WALL_MS + 10 * len(self.steps), transactional=self.rarely(0, 1), **header))
        data = self.rarely(data, None, data[:-1], data[:-1] + b"?", data[:22] + b"\x04" + data[23:])

        def responded(response):
            if producer_id >= 0 and not response.responses[0].partition_responses[0].error_code:
                self.sequences[place] = sequence + count

        self.send_batch(place, data, responded)

    def send_batch(self, place, data, then=lambda _: None):
        topic, index = place
        acks = self.rarely(self.rng.choice([1, -1]), 0, 2)
        version = self.rng.choice([3, 8, 10, 13])
        for world in self.worlds:  # each needs its own request, because the check of permissions removes topics
            body = requests.produce(topic, data, index, topic_id=self.topic_id(topic), acks=acks)
            world.request(Peer(50, "/client", principal="User:alice"), body, version, then)

    def overtake(self):
        """The first batch of a new producer is refused, and its second one is on its way."""
        place = self.rng.choice(PLACES)
        header = {"timestamp": WALL_MS, "producer_id": 1000 + len(self.steps), "producer_epoch": 0}
        self.fill_disk()
        self.send_batch(place, bytes(build([(None, b"first")], base_sequence=0, **header)))
        self.endings.pop()[1]()
        self.send_batch(place, bytes(build([(None, b"second")], base_sequence=1, **header)))

    def transact(self):
        place = self.rng.choice(PLACES)
        partition = self.partition(place)
        if partition is None or not partition.leads or "append" in vars(self.first.processes[1].disk):
            return
        opened = [key for key in PLACES if (other := self.partition(key)) and other.leads and is_open(other)]
        marker = EndMarker(self.rng.choice([ControlType.COMMIT, ControlType.ABORT]), 0)

        def write(broker):
            if opened:
                ended = broker.replicas.partitions[opened[0]]
                ended.end_transaction(*TRANSACTION, marker, broker.now, new_epoch=False, without=frozenset())
            else:
                broker.replicas.partitions[place].append_internal([(None, b"open")], broker.now, TRANSACTION)

        self.in_both(lambda world: world.act(1, write))

    def wait(self):
        milliseconds = self.rng.choice([1, 10, 60, 160])
        self.in_both(lambda world: world.run(milliseconds))

    def disconnect(self):
        consumer = self.rng.choice(self.consumers)
        consumer.is_waiting = False
        self.in_both(lambda world: world.processes[1].step(world.broker.disconnected, consumer.peer))

    # changes under the waiting fetches

    def create(self, topic):
        self.admin(requests.place_topic(topic, REPLICAS[topic], self.rng.choice(CONFIGS), timeout_ms=1000), 7)

    def replace_topic(self):
        topic = self.rng.choice(list(REPLICAS))
        self.admin(requests.delete_topic(topic, timeout_ms=1000))
        self.create(topic)

    def delete_records(self):
        """Some consumers have read the last write by now, and the others will."""
        topic, index = place = self.last_written
        if (partition := self.partition(place)) is not None:
            offset = max(partition.high_watermark - self.rng.randrange(3), 0)
            self.admin(requests.delete_records(topic, offset, index, timeout_ms=5))

    def move_leader(self):
        """Broker 1 closes a partition, follows, leads it again, and gets the old replicas back."""
        topic, index = self.rng.choice(PLACES)
        self.admin(requests.reassign(topic, index, [2]))
        for number, replicas in enumerate([[2, 1], [1], REPLICAS[topic][index]], 1):
            move = partial(self.admin, requests.reassign(topic, index, replicas))
            self.endings.append((len(self.steps) + 10 * number, move))

    def deny(self):
        text = f"deny alice {self.rng.choice(['read', 'read', 'write'])} topic {self.rng.choice(list(REPLICAS))}"
        self.admin(creating(text))
        self.end_soon(lambda: self.admin(deleting(text)))

    def set_quota(self):
        entity = [quotas.AlterClientQuotasRequestEntityData("user", "alice")]
        key, rate = self.rng.choice(["consumer_byte_rate", "producer_byte_rate"]), self.rng.choice([8.0, 1e6])

        def alter(*, remove):
            entry = quotas.AlterClientQuotasRequestEntryData(entity, [quotas.OpData(key, rate, remove)])
            self.admin(quotas.AlterClientQuotasRequest([entry]))

        alter(remove=False)
        self.end_soon(partial(alter, remove=True))

    def limit_fetches(self):
        def limit(value):
            self.in_both(lambda world: world.broker.config.change(for_all={}, for_this=value))

        limit({"fetch.max.bytes": "1024"})
        self.end_soon(partial(limit, {}))

    def fill_disk(self):
        def refuse(append, path, data):
            if path.startswith(tuple(REPLICAS)) and path.endswith(".log"):
                raise StorageFull(path)
            return append(path, data)

        def fill(world):
            disk = world.processes[1].disk
            disk.append = partial(refuse, disk.append)

        self.in_both(fill)
        self.end_soon(lambda: self.in_both(lambda world: vars(world.processes[1].disk).pop("append", None)))

    def crowd_responses(self):
        self.in_both(lambda world: world.broker.kept_answers.put(1000, 255 << 20))
        self.end_soon(lambda: self.in_both(lambda world: world.broker.kept_answers.put(1000, 0)))

    def pause_follower(self):
        """Records stay uncommitted, and then the ISR shrinks below its minimum."""

        def cut(world, *, stuck):
            disk = world.processes[2].disk
            vars(disk).pop("append", None)
            if stuck:
                disk.append = partial(refuse_pair, disk.append)

        self.in_both(partial(cut, stuck=True))
        self.endings.append((len(self.steps) + 40, lambda: self.in_both(partial(cut, stuck=False))))


def refuse_pair(append, path, data):
    if path.startswith("pair"):
        raise StorageFull(path)
    return append(path, data)


def is_open(partition):
    return partition.log.local.producers.in_transaction(*TRANSACTION)


@pytest.fixture(autouse=True)
def long_paths(monkeypatch):
    """Only some brokers have the short path of Produce, and the long path of Fetch reads each partition."""
    usual_partition = produce._usual_partition

    @wraps(usual_partition)
    def if_it_has_short_paths(broker, *arguments):
        return usual_partition(broker, *arguments) if broker.has_short_paths else None

    def read_at_end(partition, *, committed):
        position = FetchPartition(partition.index, -1, partition.high_watermark)
        return read_partition(partition, position, 0, None, [], at_least_one=False, committed=committed)

    monkeypatch.setattr(produce, "_usual_partition", if_it_has_short_paths)
    monkeypatch.setattr(fetches, "at_end", read_at_end)
    monkeypatch.setattr(refused, "KEEP_MS", 200)  # while a broker remembers a refused batch, it takes the long path


def compare(seed):
    clients = Clients(seed)
    for _ in range(STEPS):
        clients.take_step()
    for short, long in zip(*(world.state() for world in clients.worlds), strict=True):
        assert short == long, "the files, the metrics or the logs differ"


@pytest.mark.quick("0")
@sweep()
@pytest.mark.parametrize("seed", seeds(4, 30))
def test_short_paths_give_the_same_responses_files_and_metrics(seed):
    with probes.counting_paths() as counts:
        compare(seed)
    assert counts["short fetch"] > 20
    assert counts["short produce"] > 10


@pytest.mark.parametrize("bug", size(STALE, BUGS), ids=lambda bug: bug.name)
def test_comparison_finds_a_stale_part_or_a_missing_check(bug, monkeypatch):
    edits.inject(bug, monkeypatch.setattr)
    with pytest.raises(AssertionError, match="differ"):
        list(map(compare, range(20)))
