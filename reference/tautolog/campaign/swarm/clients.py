"""Chooses the topics and the clients of a seed of `swarm`, by its features.

The history has the topics `orders` and `audit`. They lose no record of the history, also with compaction, because each such record has
its own key. Filler records share a few keys. They go to `audit` and to `expiring`, and only the checks in the brokers see them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from tautolog.campaign import sharing
from tautolog.campaign.applications import (
    COPIERS,
    Application,
    MemberApplication,
    ReadingApplication,
    ReadingHabits,
    SendingApplication,
    SendingHabits,
    SharedState,
)
from tautolog.campaign.participants import Make, Participants
from tautolog.campaign.swarm import neighbours, repairs, settings, shipped, tiering
from tautolog.campaign.swarm.aiming import draw_aimed_faults
from tautolog.campaign.swarm.faults import (
    draw_bad_disks,
    draw_damaged_metadata,
    draw_dns_faults,
    draw_faults,
    draw_new_disks,
)
from tautolog.campaign.swarm.features import Feature, Focus, Mix
from tautolog.campaign.swarm.housekeeping import EXPIRING, FillingApplication, MovingApplication, TailingApplication
from tautolog.campaign.swarm.idling import IdleApplication
from tautolog.campaign.swarm.operators.absences import draw_absences
from tautolog.campaign.swarm.operators.choice import Operators
from tautolog.campaign.swarm.operators.raising import Raising, draw_outdating_faults
from tautolog.campaign.transactional import (
    COPIED,
    COPIES,
    CopyingApplication,
    TransactionApplication,
    TransactionHabits,
)
from tautolog.core.broker import Broker
from tautolog.core.groups.consumer import patterns
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Stream
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.link import SPOKEN
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.clients.producer import Producer
from tautolog.sim.clients.restless import RestlessConsumer
from tautolog.sim.clients.share_consumer import ShareConsumer
from tautolog.sim.clients.transactions import TransactionalProducer
from tautolog.sim.cluster import RACKS, Cluster
from tautolog.sim.faults import Fault
from tautolog.sim.world import World

_GROUPS: Final = {
    Feature.CLASSIC_GROUP: "classic",
    Feature.CONSUMER_GROUP: "consumer",
    Feature.MIXED_GROUP: "mixed",
    Feature.STREAMS_GROUP: "streams",
}
"""The features that add a group. It is named after its protocol."""
GROUPS: Final = (*_GROUPS.values(), COPIERS, sharing.GROUP)
"""All groups that the workload can have."""


class Swarm(Participants):
    """The processes of one seed. Each client has its own stream, so a plan with fewer clients keeps the habits of the others."""

    def __init__(self, world: World, shared: SharedState, mix: Mix, make_broker: Callable[..., Broker]) -> None:
        discovery, racks = Feature.BOOTSTRAP_SERVERS in mix, Feature.RACKS in mix
        cluster = Cluster(world, mix.brokers, mix.settings, mix.fsync, make_broker, discovery=discovery, racks=racks)
        if mix.mixed_fsync:
            for process in cluster.processes:
                process.fsync_modes = Fsync.ALWAYS, Fsync.INTERVAL
        super().__init__(cluster, shared, mix.settings)
        self.mix = mix
        self._timeout_ms = mix.timeout_ms
        self._transaction_version = self._stream("transaction version").pick([2, 2, 1])
        assignors = [["range"], ["roundrobin"], ["cooperative-sticky"], ["roundrobin", "range"]]
        self._assignors = self._stream("assignors").pick(assignors)
        self._replacements: dict[str, tuple[list[ClientProcess], Make]] = {}
        shared.topics = {COPIED: self._stream(COPIED).pick([2, 2, 1, 3]), COPIES: 1}
        shared.unique_keys = Feature.COMPACTION in mix
        shared.filled = [(EXPIRING, 0)] * (Feature.RETENTION in mix)
        shared.filled += [(COPIES, 0)] * (Feature.COMPACTION in mix or Feature.PRODUCER_EXPIRY in mix)
        self.operators = Operators(self, mix)
        self.neighbours = neighbours.Neighbours(self) if mix.slow_links else None

    def _stream(self, name: str) -> Stream:
        return self.world.choices.stream(f"workload/{name}")

    def topics(self) -> dict[str, tuple[int, Mapping[str, str]]]:
        draw = partial(settings.topic_configs, self.world.choices, self.mix)
        kept = draw(expiring=False)
        topics = {topic: (partitions, kept) for topic, partitions in self.shared.topics.items()}
        if Feature.RETENTION in self.mix:
            topics[EXPIRING] = 1, draw(expiring=True)
        for topic, (partitions, configs) in topics.items() if Feature.TIERED_STORAGE in self.mix else ():
            if topic != COPIES or Feature.COMPACTION not in self.mix:
                topics[topic] = (
                    partitions,
                    configs | tiering.tiered_configs(self._stream(f"tiered/{topic}"), self.mix.pause_ms),
                )
        if self.neighbours is not None:
            topics[neighbours.TOPIC] = 1, neighbours.CONFIGS
        return dict(topics)

    def groups(self) -> dict[str, Mapping[str, str]]:
        """Choose the configs of the share group."""
        if Feature.SHARE_GROUP not in self.mix:
            return {}
        isolation = {"share.isolation.level": "read_committed"} if self.mix.transactions else {}
        return {sharing.GROUP: sharing.group_configs(self._stream(sharing.GROUP), self.shared) | isolation}

    def faults(self, after_ms: int) -> list[Fault]:
        brokers, clients = [one.name for one in self.brokers], [one.host for one in self.clients]
        faults = draw_faults(self.world.choices.stream("faults"), self.mix, brokers, clients, after_ms=after_ms)
        if (
            self.mix.focus is Focus.BLACKOUT
        ):  # the run adds the power cuts; a cluster that is mostly down has little to lose
            return faults if self.world.choices.stream("faults/others").happens(300_000) else []
        if Feature.NEW_DISKS in self.mix:
            faults += draw_new_disks(
                self.world.choices.stream("faults/new-disks"), self.mix, brokers, after_ms=after_ms
            )
        faults += draw_bad_disks(self.world.choices.stream("faults/disks"), self.mix, brokers, after_ms=after_ms)
        faults += repairs.draw_damage(self.world.choices.stream("faults/damage"), self.mix, brokers, after_ms=after_ms)
        faults += tiering.draw_store_faults(
            self.world.choices.stream("faults/store"), self.mix, brokers, after_ms=after_ms
        )
        faults += draw_aimed_faults(self.world.choices.stream("faults/aimed"), self.mix, after_ms=after_ms)
        faults += draw_damaged_metadata(
            self.world.choices.stream("faults/metadata"), self.mix, brokers, after_ms=after_ms
        )
        if self.operators.has(Raising):
            stream = self.world.choices.stream("faults/outdating")
            faults += draw_outdating_faults(stream, self.mix, brokers, after_ms=after_ms)
        if self.mix.focus is Focus.ABSENCES and len(brokers) > 1:
            stream = self.world.choices.stream("faults/absences")
            per_million = stream.pick(
                [0, 100_000, 300_000]
            )  # with all other faults, the absences rarely take their course
            faults = [fault for fault in faults if stream.happens(per_million)]
            faults += draw_absences(stream, self.mix, brokers, after_ms=after_ms)
        stream = self.world.choices.stream("faults/dns")
        faults += draw_dns_faults(stream, self.mix, brokers, faults, after_ms=after_ms)
        return sorted(faults, key=lambda one: one.at_ms)

    def populate(self) -> None:
        mix, timeout = self.mix, self._timeout_ms
        self._several(self.senders, "producer", [1, 1, 2], self._sender)
        if Feature.TRANSACTIONS in mix:
            counts = [3, 2, 4] if mix.focus is Focus.LOGS else [2, 1, 2, 3]
            self._several(self.senders, "transactions", counts, self._transactions)
        if Feature.COPYING in mix:
            self._several(self.members, "copier", [1, 2], self._copier)
        for feature, protocol in _GROUPS.items():
            if feature in mix:
                self._several(self.members, protocol, [2, 2, 3], partial(self._member, protocol))
        if Feature.SHARE_GROUP in mix:
            self._several(self.share_members, "worker", [2, 3], self._share_member)
        if Feature.READER in mix:
            self._several(self.others, "reader", [1], self._reader)
        if Feature.IDLE_CONSUMERS in mix:
            self._several(self.others, "idler", [2, 3], self._idler)
        if self.shared.filled:
            filling = partial(FillingApplication, pause_ms=mix.pause_ms // 2)
            self.add(self.others, "filler", self.client(Producer, filling, **self._producing(self._stream("filler"))))
        if Feature.RETENTION in mix and (mix.focus is Focus.LOGS or self._stream("tailer").below(2)):
            tailing = partial(TailingApplication, pause_ms=2 * mix.pause_ms)
            self.add(self.others, "tailer", self.client(Consumer, tailing, **self._consuming(self._stream("tailer"))))
        if Feature.REASSIGNMENT in mix or Feature.RETENTION in mix:
            throttles = self._stream("throttles")
            moving = partial(MovingApplication, mix=mix, throttles=throttles if throttles.happens(400_000) else None)
            self.add(self.others, "mover", self.client(Admin, moving, request_timeout_ms=3 * timeout))
        if mix.focus is not Focus.BLACKOUT:  # operators expect each acknowledged change to stay
            self.operators.populate()
        if self.neighbours is not None:
            self.neighbours.start()

    def _several(self, role: list[ClientProcess], kind: str, counts: list[int], choose: Callable[[str], Make]) -> None:
        for number in range(1, self._stream(kind).pick(counts) + 1):
            name = f"{kind}-{number}"
            make = choose(name)
            self.add(role, name, make)
            if role is self.members or role is self.share_members:
                self._replacements[name] = role, make

    def replace(self, dead: str) -> None:
        """Start a process on a new machine for a dead member, if its group has no other one."""
        kind = dead.rpartition("-")[0]
        if dead in self._replacements:
            role, make = self._replacements[dead]
            if not any(one.node is not None and one.host.startswith(f"{kind}-") for one in role):
                role.append(self.world.add_client(f"{kind}-replacement", make))
                role[-1].start()

    # options of clients

    def _speaks(self, stream: Stream) -> dict[int, tuple[int, int]]:
        """Choose the requests that a client knows only in older versions."""
        old = stream.some(sorted(SPOKEN), 500_000) if Feature.OLD_VERSIONS in self.mix else []
        return {key: (SPOKEN[key][0], stream.between(*SPOKEN[key])) for key in old}

    def _producing(self, stream: Stream) -> dict[str, Any]:
        timeout = self._timeout_ms
        odd = {}
        if Feature.ODD_BATCHES in self.mix:
            zstd = [] if Feature.OLD_VERSIONS in self.mix else ["zstd"]  # old versions cannot carry it
            odd = {
                "compression": stream.pick(["uncompressed", "gzip", "snappy", "lz4", *zstd]),
                "most_headers": stream.pick([0, 3]),
                # a broker forgets a producer by the timestamps of its records
                "most_backdated_ms": 0 if Feature.PRODUCER_EXPIRY in self.mix else stream.pick([0, timeout]),
            }
        return odd | {
            "linger_ms": stream.pick([0, 0, 5]),
            "batch_size": stream.pick([16_384, 200]),
            "request_timeout_ms": stream.between(timeout // 2, 2 * timeout),
            "delivery_timeout_ms": stream.between(3 * timeout, 12 * timeout),
        }

    def _transacting(self, stream: Stream) -> dict[str, Any]:
        return self._producing(stream) | {
            "version": self._transaction_version,
            "transaction_timeout_ms": stream.between(self._timeout_ms, 4 * self._timeout_ms),
        }

    def _consuming(self, stream: Stream) -> dict[str, Any]:
        min_bytes, max_partition_bytes = stream.pick([(1, 1_048_576), (1, 300), (1, 1), (500, 1_048_576)])
        return {
            "auto_offset_reset": "earliest",
            "rack": stream.pick(RACKS) if Feature.RACKS in self.mix else "",
            "max_wait_ms": self._timeout_ms,
            "min_bytes": min_bytes,
            "max_partition_bytes": max_partition_bytes,
            "fetch_sessions": stream.happens(750_000),
            "committed_only": self.mix.transactions,
            "request_timeout_ms": stream.between(2 * self._timeout_ms, 3 * self._timeout_ms),
        }

    def _joining(self, stream: Stream) -> dict[str, Any]:
        timeout = self._timeout_ms
        session_ms = stream.between(2 * timeout, 3 * timeout)
        if shipped.GROUP_SESSIONS in self.mix.shipped:
            session_ms += int(self.settings["group.min.session.timeout.ms"])
        return self._consuming(stream) | {
            "session_timeout_ms": session_ms,
            "heartbeat_interval_ms": session_ms // 4,
            "max_poll_interval_ms": stream.between(2 * timeout, 5 * timeout),
            "api_timeout_ms": stream.between(3 * timeout, 8 * timeout),
        }

    def _habits(self, stream: Stream, commits: str, *, generations: bool = True) -> ReadingHabits:
        timeout = self._timeout_ms
        return ReadingHabits(
            least_pause_ms=timeout // 10,
            most_pause_ms=stream.pick([timeout, timeout // 2]),
            most_records=stream.pick([500, 10, 2]),
            commits=commits,
            commit_ppm=stream.pick([1_000_000, 500_000]),
            rewind_ppm=stream.pick([0, 100_000]),
            slow_ppm=stream.pick([0, 0, 100_000]),
            slow_most_ms=6 * timeout,
            generations=generations,
        )

    # clients

    def _sender(self, name: str) -> Make:
        stream, pause = self._stream(name), self.mix.pause_ms
        # a broker that has forgotten a producer takes its retry as a new batch, so then only the filler is idempotent
        idempotent = Feature.PRODUCER_EXPIRY not in self.mix and (name == "producer-1" or stream.happens(500_000))
        options = self._producing(stream) | {
            "idempotent": idempotent,
            "max_in_flight": stream.between(1, 5) if idempotent else 1,
            "retries": 2_147_483_647 if idempotent else 0,
            "speaks": self._speaks(stream),
        }
        habits = SendingHabits(
            threads=stream.pick([1, 1, 2]),
            most_sends=stream.between(1, 5) if idempotent else 1,
            least_pause_ms=5,
            most_pause_ms=stream.pick([pause, pause // 2, 2 * pause]),
            most_padding=stream.pick([0, 60, 400]),
            keyed=stream.happens(500_000),
        )
        return self.client(Producer, partial(SendingApplication, habits=habits), **options)

    def _transactions(self, name: str) -> Make:
        stream, timeout, pause = self._stream(name), self._timeout_ms, self.mix.pause_ms
        busy = self.mix.focus is Focus.LOGS  # then transactions overlap each other, and the ends of segments
        habits = TransactionHabits(
            most_sends=stream.between(1, 4),
            most_pause_ms=stream.pick([pause, pause // 3, 3 * pause]),
            most_open_ms=pause if busy else 20,
            slow_ppm=stream.pick([100_000, 300_000]),
            slow_most_ms=stream.pick([timeout, 5 * timeout]),
            abort_ppm=300_000,
            early_abort_ppm=400_000 if Feature.EARLY_ABORTS in self.mix else 0,
        )
        shared_id = f"id-{stream.between(1, 6 if busy else 2)}"  # clients with the same id replace each other
        application = partial(TransactionApplication, habits=habits)
        return self.client(TransactionalProducer, application, transactional_id=shared_id, **self._transacting(stream))

    def _copier(self, name: str) -> Make:
        stream = self._stream(name)
        joining, habits, transacting = self._joining(stream), self._habits(stream, "none"), self._transacting(stream)

        def make(process: ClientProcess) -> Application:
            consumer = self.connect(Consumer, process, group_id=COPIERS, **joining)
            producer = self.connect(TransactionalProducer, process, transactional_id=process.host, **transacting)
            return CopyingApplication(consumer, producer, self.shared, self.own_stream(process), process.host, habits)

        return make

    def _reader(self, name: str) -> Make:
        stream = self._stream(name)
        application = partial(ReadingApplication, habits=self._habits(stream, "none"))
        return self.client(Consumer, application, **self._consuming(stream), speaks=self._speaks(stream))

    def _idler(self, name: str) -> Make:
        stream = self._stream(name)
        options = self._consuming(stream) | {
            "fetch_sessions": False,
            "rack": "",
            "min_bytes": 1,
            "max_partition_bytes": stream.pick([1_048_576, 1_048_576, 300]),
            "committed_only": stream.happens(700_000),
            "speaks": self._speaks(stream),
        }
        return self.client(Consumer, IdleApplication, **options)

    def _member(self, protocol: str, name: str) -> Make:
        stream = self._stream(name)
        commits = stream.pick(["sync", "sync", "async", "auto"])
        options = self._joining(stream) | {
            "group_id": protocol,
            "assignors": self._assignors,
            "instance_id": f"instance-{name}" if stream.happens(300_000) else None,
            "auto_commit": commits == "auto",
            "auto_commit_interval_ms": self._timeout_ms,
            "speaks": self._speaks(stream) if protocol == "classic" else {},
        }
        # a group that has expired counts its generations from 1 again
        habits = self._habits(
            stream, commits, generations=protocol == "classic" and Feature.GROUP_EXPIRY not in self.mix
        )
        kind: Callable[..., Consumer] = Consumer
        if Feature.RESTLESS_MEMBERS in self.mix:
            kind = partial(RestlessConsumer, changes=stream.between(0, 3), most_pause_ms=2 * self._timeout_ms)
            options |= {
                "server_assignor": stream.pick([None, "range", "uniform"]),
                "by_pattern": stream.happens(400_000) and patterns.AVAILABLE,
            }

        def make(process: ClientProcess) -> Application:
            own = self.own_stream(process)
            spoken = own.pick(["classic", "consumer"]) if protocol == "mixed" else protocol
            client = self.connect(kind, process, group_protocol=spoken, **options)
            return MemberApplication(client, self.shared, own, process.host, habits)

        return make

    def _share_member(self, name: str) -> Make:
        stream = self._stream(name)
        return self.client(
            ShareConsumer,
            partial(sharing.SharingApplication, limit=int(self.settings[sharing.LIMIT])),
            group_id=sharing.GROUP,
            topic=sharing.TOPIC,
            max_records=stream.pick([500, 3, 1]),
            strict=stream.happens(500_000),
            request_timeout_ms=stream.between(2 * self._timeout_ms, 4 * self._timeout_ms),
        )
