"""Several simulated clusters that cannot reach each other, but use one object store.

A copy of a cluster has the host names of its original, so each cluster has a world of its own. The worlds take turns in short steps.
"""

import asyncio
from functools import partial
from typing import Any

from tautolog.client.remote_restore import copying, description
from tautolog.client.remote_restore.bucket import Bucket
from tautolog.core.broker import Broker
from tautolog.core.configs.definitions import Resource
from tautolog.core.remote import claims, keys, restores
from tautolog.core.remote.place import DirectoryPlace
from tautolog.core.runtime.store_calls import StoreFailure
from tautolog.invariants.log.tiering import objects_of
from tautolog.protocol.records.record import build, records
from tautolog.sim import directories, requests
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.link import Destination
from tautolog.sim.clients.scripts import Ask, ScriptClient
from tautolog.sim.cluster import CLUSTER_ID, PORT, Cluster
from tautolog.sim.object_store import URL, Objects
from tautolog.sim.scheduler import EPOCH_WALL_MS, MILLISECOND
from tautolog.sim.world import World

TOPIC = "events"
TIERED = {"remote.storage.enable": "true", "internal.segment.bytes": "1024", "retention.ms": "-1"}
INTERVAL_MS = 500
WAIT_MS = 40_000
_TURN_MS = 5


class Sites:
    """The clusters and the content of their store."""

    def __init__(self, seed, *, has_conditions=True):
        self.store = Objects()
        self.store.has_conditions = has_conditions
        self.after_turn = lambda: None
        self._seed = seed
        self.without = frozenset()
        """The protections that the clusters lack which are added from now on."""
        self._sites = []

    def add(self, brokers=1, *, inode=1):
        """Add a cluster that is not started. An image of a disk has the `inode` of its original, and a copy of files has another."""
        number = len(self._sites)
        world = World(Seeded(self._seed * 8 + number))
        world.store.data, world.store.has_conditions = self.store.data, self.store.has_conditions
        world.run_for(self._sites[0].world.now_ms if self._sites else 0)
        self._sites.append(Site(self, world, brokers, DirectoryPlace(inode, f"site-{number}")))
        return self._sites[-1]

    def run(self, duration_ms, until=lambda: False):
        """Let time pass for all clusters, or stop when a condition is true. Return whether it is."""
        for _ in range(0, duration_ms, _TURN_MS):
            if until():
                return True
            for site in self._sites:
                site.world.run_for(_TURN_MS)
            self.after_turn()
        return bool(until())

    def wait(self, what, condition):
        """Run until a condition is true."""
        assert self.run(WAIT_MS, condition), f"not in time: {what}"

    def close(self):
        """End all processes."""
        for site in self._sites:
            site.world.close()


class _Bucket(Bucket):
    """The simulated store, for the code of `tautolog restore`."""

    def __init__(self, store):
        self.url, self._objects = URL, store

    async def _execute(self, request) -> Any:
        return self._objects.execute(request)


class Site:
    """One cluster, and its operator. `written` has the acknowledged records of `TOPIC`."""

    def __init__(self, sites, world, brokers, place):
        self.world = world
        self.written = {}
        self.refuses = lambda _request: False
        """Which requests of this cluster fail without an effect."""
        self._sites = sites
        self._asked = 0
        settings = {
            "remote.storage.url": URL,
            "remote.log.manager.task.interval.ms": str(INTERVAL_MS),
            "default.replication.factor": str(brokers),
            "broker.session.timeout.ms": "3000",
        }
        self.cluster = Cluster(
            world, brokers, settings, make_broker=partial(Broker, place=place, without=sites.without)
        )
        world.store.send = partial(self._send, world.store.send)

    def _send(self, send, host, request, answer):
        if self.refuses(request):
            self.world.scheduler.after(MILLISECOND, answer, StoreFailure("access is refused"))
        else:
            send(host, request, answer)

    # machines

    def start(self, copied=None):
        """Start all brokers, perhaps from the `directories` of another cluster, and wait until they serve."""
        for process, directory in zip(self.cluster.brokers, copied or (), strict=False):
            directories.put(process.machine, directory)
        for process in self.cluster.brokers:
            process.start()
        self._sites.wait("the cluster serves", self.cluster.is_ready)
        return self

    def kill(self):
        """End all brokers at once."""
        for process in self.cluster.brokers:
            process.kill()

    def directories(self):
        """Copy the data directories as they are now."""
        return [process.disk.directory() for process in self.cluster.brokers]

    # state

    def replicas(self):
        """The open replicas of `TOPIC`."""
        running = (one for one in self.cluster.brokers if one.node is not None)
        return {one: replica for one in running if (replica := one.node.replicas.get(TOPIC, 0)) is not None}

    def problems(self):
        """The kinds that `cluster health` would show for tiered storage."""
        running = (one.node for one in self.cluster.brokers if one.node is not None)
        return {
            problem.kind for node in running for problem in node.problems.now() if problem.kind.startswith("remote")
        }

    def holds_claim(self):
        """Whether all brokers may change the store."""
        return all(one.node is not None and one.node.tiering.claim.may_write for one in self.cluster.brokers)

    def lacking(self, process, replica):
        """The published segments that are not whole in the store of this broker."""
        store = self.world.store.elsewhere.get(process.host, self.world.store)
        return [one for one in replica.remote.segments if any(key not in store.data for key in self.keys(replica, one))]

    def keys(self, replica, segment):
        """The objects of a segment."""
        return objects_of(keys.partition_folder(CLUSTER_ID, TOPIC, replica.topic_id, 0), segment)

    def is_uploaded(self):
        """Whether all complete segments are published."""
        leader = self.cluster.serving(TOPIC, 0)
        if leader is None:
            return False
        replica = self.replicas()[leader]
        return bool(replica.remote.end_offset >= replica.log.segments[-1].base_offset)

    # requests

    def ask(self, body, version, broker=None):
        """Send a request, and return its answer or a `Failure`."""
        host, answers = (broker or self.cluster.brokers[0]).host, []

        def script():
            answers.append((yield Ask(Destination(host, PORT), body, version)))

        self._asked += 1
        chance = self.world.choices.stream("operator")
        make = partial(ScriptClient, chance, script(), client_id="operator", request_timeout_ms=WAIT_MS // 2)
        client = self.world.add_client(f"operator-{self._asked}", lambda _: make(), host="operator")
        client.start()
        self._sites.wait(f"an answer to {type(body).__name__}", lambda: answers)
        client.kill()
        return answers[0]

    def create(self, configs):
        """Create `TOPIC`, and wait until it can be uploaded."""
        self.create_unclaimed(configs)
        self._sites.wait("the first claim", lambda: self.holds_claim() or self.problems())
        return self

    def create_unclaimed(self, configs):
        """Create `TOPIC`, and wait only until it is open."""
        (result,) = self.ask(requests.create_topic(TOPIC, 1, TIERED | dict(configs)), 7).topics
        assert not result.error_code, f"the topic is refused: {result.error_message}"
        self._sites.wait("the topic is open", lambda: len(self.replicas()) == len(self.cluster.brokers))

    def _leader(self):
        self._sites.wait("a leader", lambda: self.cluster.serving(TOPIC, 0))
        return self.cluster.leader(TOPIC, 0)

    def write(self, count):
        """Produce records, of which two fill a segment."""
        for _ in range(count):
            value = b"%0400d" % self._asked
            batch = build([(None, value)], timestamp=EPOCH_WALL_MS + self.world.now_ms)
            body = requests.produce(TOPIC, batch, timeout_ms=5000)
            result = self.ask(body, 9, self._leader()).responses[0].partition_responses[0]
            if not result.error_code:
                self.written[result.base_offset] = value

    def read(self, end_offset):
        """Consume from the beginning, until `end_offset` or until several fetches bring nothing."""
        found = {}
        tries = 0
        while (offset := max(found, default=-1) + 1) < end_offset and tries < 10:
            body = requests.fetch(TOPIC, offset, max_wait_ms=500, min_bytes=1, max_bytes=1 << 20)
            data = self.ask(body, 12, self._leader()).responses[0].partitions[0].records
            found |= {record.offset: record.value for record in records(data or b"")}
            tries = 0 if data else tries + 1
            self._sites.run(tries * 50)
        return found

    def delete_topic(self):
        """Delete `TOPIC`."""
        self.ask(requests.delete_topic(TOPIC), 6)

    def adopt(self):
        """Send the request of `cluster adopt-store`, and return its error code."""
        body = requests.alter_configs("", {claims.ADOPT: "true"}, Resource.BROKER)
        return int(self.ask(body, 1).responses[0].error_code)

    def delete_foreign(self):
        """Delete the objects of the segments that this cluster calls foreign, as `cluster health` advises."""
        data = self._sites.store.data
        names = tuple(key.removesuffix(keys.FOREIGN) for key in data if key.endswith(keys.FOREIGN))
        for key in [key for key in data if key.startswith(names)]:
            del data[key]

    def restore(self):
        """Restore `TOPIC` of the only other cluster in the store, and return its end. Raises `ClientError`."""
        bucket, topic_id = _Bucket(self._sites.store), self.world.choices.stream("restore").uuid()
        folder = keys.topic_folder(CLUSTER_ID, TOPIC, topic_id)

        async def copy() -> description.Description:
            found = await description.describe(bucket, await description.find(bucket, TOPIC, None), {})
            await copying.copy(bucket, found, bucket, folder, lambda *_: None)
            await bucket.put(f"{folder}/{restores.LIST}", restores.encode_list(topic_id, copying.copied_logs(found)))
            return found

        found = asyncio.run(copy())
        self.create_unclaimed(found.state.configs | {restores.CONFIG: topic_id.hex()})
        return found.logs[0].end_offset
