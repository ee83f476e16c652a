"""Chooses the clients and the brokers of a profile with a fixed workload. Each seed has a different mix of clients and settings.

The clients are: producers (idempotent, or without retries), consumers with assigned partitions, groups with all assignors and all
ways to commit, and an admin client that changes topics and configs. Some clients support only older protocol versions.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any, Final

from tautolog.campaign import maintenance, sharing
from tautolog.campaign.applications import (
    COPIERS,
    AdminApplication,
    Application,
    MemberApplication,
    ReadingApplication,
    ReadingHabits,
    SendingApplication,
    SendingHabits,
    SharedState,
)
from tautolog.campaign.faults import draw_plan
from tautolog.campaign.participants import Make, Participants
from tautolog.campaign.profiles import Profile
from tautolog.campaign.transactional import CopyingApplication, TransactionApplication, TransactionHabits
from tautolog.core.broker import Broker
from tautolog.net.server.node import Fsync
from tautolog.protocol.messages import api_keys
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.link import SPOKEN
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.clients.producer import Producer
from tautolog.sim.clients.share_consumer import ShareConsumer
from tautolog.sim.clients.transactions import TransactionalProducer
from tautolog.sim.cluster import Cluster
from tautolog.sim.faults import Fault
from tautolog.sim.world import World

_REQUESTS: Final = (
    api_keys.PRODUCE,
    api_keys.FETCH,
    api_keys.LIST_OFFSETS,
    api_keys.METADATA,
    api_keys.OFFSET_COMMIT,
    api_keys.OFFSET_FETCH,
    api_keys.FIND_COORDINATOR,
    api_keys.JOIN_GROUP,
    api_keys.HEARTBEAT,
    api_keys.LEAVE_GROUP,
    api_keys.SYNC_GROUP,
    api_keys.DESCRIBE_GROUPS,
    api_keys.LIST_GROUPS,
    api_keys.API_VERSIONS,
    api_keys.CREATE_TOPICS,
    api_keys.DELETE_TOPICS,
    api_keys.DELETE_RECORDS,
    api_keys.INIT_PRODUCER_ID,
    api_keys.OFFSET_FOR_LEADER_EPOCH,
    api_keys.CREATE_PARTITIONS,
    api_keys.DELETE_GROUPS,
    api_keys.INCREMENTAL_ALTER_CONFIGS,
)
"""Requests that a client may know only in an older version. A longer list changes the random numbers of saved plans."""
_TRANSACTIONAL_REQUESTS: Final = (
    api_keys.ADD_PARTITIONS_TO_TXN,
    api_keys.ADD_OFFSETS_TO_TXN,
    api_keys.END_TXN,
    api_keys.TXN_OFFSET_COMMIT,
)

_SHORT_SESSIONS = {
    "min.session.timeout.ms": "1000",
    "session.timeout.ms": "5000",
    "min.heartbeat.interval.ms": "100",
    "heartbeat.interval.ms": "1000",
}
"""In a group of KIP-848 or KIP-1071, the broker chooses the session timeout. Its default is longer than a run."""


class Workload(Participants):
    """The processes of one run. `make_broker` creates the node of a broker. Tests can pass a broker with a defect.

    `configs` replace the brokers' configs that the seed chooses. `members` names members of the first group that every seed has, each
    with consumer options that replace the chosen ones.
    """

    def __init__(
        self,
        world: World,
        shared: SharedState,
        profile: Profile,
        fsync: Fsync,
        make_broker: Callable[..., Any] = Broker,
        configs: Mapping[str, str] | None = None,
        members: Mapping[str, Mapping[str, Any]] | None = None,
    ) -> None:
        self.profile = profile
        self._fsync = fsync
        self._stream = world.choices.stream("workload")
        self._least_ms, self._most_ms = 200 * profile.slowdown, 1000 * profile.slowdown
        """The shortest and the longest pause of the clients of a small workload."""
        frequent = maintenance.BROKER_SETTINGS if profile.maintenance else {}
        settings = {**self._broker_settings(), **self._replica_settings(configs), **frequent, **(configs or {})}
        super().__init__(Cluster(world, profile.brokers, settings, fsync, make_broker), shared, settings)
        self._fixed = members or {}
        self._configured: set[str] = set()
        self._version = 2
        """The version of the transaction protocol that all clients use."""

    def _broker_settings(self) -> dict[str, str]:
        stream = self._stream
        return self._group_settings() | {
            "disk.reserve.bytes": "0",  # so that coordinators and the controller meet the full disk, too
            "group.initial.rebalance.delay.ms": str(stream.pick([0, 500, 3000])),
            "group.min.session.timeout.ms": "1000",
            "offsets.topic.num.partitions": str(stream.pick([1, 3] if self.profile.small else [1, 3, 50])),
            "replica.fetch.wait.max.ms": str(2000 * self.profile.slowdown if self.profile.small else 500),
            "offsets.topic.replication.factor": str(min(3, self.profile.brokers)),
            "transaction.state.log.replication.factor": str(min(3, self.profile.brokers)),
            "transaction.state.log.min.isr": str(min(2, self.profile.brokers)),
            "transaction.state.log.num.partitions": "3",
        }

    def _replica_settings(self, configs: Mapping[str, str] | None) -> dict[str, str]:
        """A record needs two replicas wherever there are two. The defaults give that, unless a topic has only two."""
        brokers = self.profile.brokers
        if brokers != 2 and not configs:
            return {}
        return {"default.replication.factor": str(min(3, brokers)), "min.insync.replicas": str(min(2, brokers))}

    def _group_settings(self) -> dict[str, str]:
        stream, protocol = self._stream, self.profile.group_protocol
        if protocol == "share":
            return sharing.broker_settings(stream, self.profile.brokers)
        settings = {} if protocol == "classic" else dict(_SHORT_SESSIONS)
        if protocol == "streams":
            settings["num.standby.replicas"] = str(stream.below(3))
            settings["initial.rebalance.delay.ms"] = str(stream.pick([0, 3000]))
        protocol = "consumer" if protocol == "mixed" else protocol
        return {f"group.{protocol}.{name}": value for name, value in settings.items()}

    # clients

    def populate(self) -> None:
        stream = self._stream
        if self.profile.maintenance:
            operator = partial(maintenance.OperatorApplication, brokers=len(self.brokers))
            self.add(self.others, "operator", self._plain(Admin, operator))
            self.add(self.others, "updater", self._plain(Producer, maintenance.UpdatingApplication))
        if self.profile.transactions:
            self._populate_transactions()
            return
        if self.profile.group_protocol == "share":
            self.add(self.senders, "producer-1", self._sender(0))
            for number in range(stream.between(3, 4)):
                self.add(self.share_members, f"worker-{number + 1}", self._share_member())
            return
        if self.profile.small:
            self.add(self.senders, "producer-1", self._sender(0))
            self._group("group-1")
            return
        for number in range(stream.between(1, 3)):
            self.add(self.senders, f"producer-{number + 1}", self._sender(number))
        for number in range(stream.below(3)):
            self.add(self.others, f"reader-{number + 1}", self._reader())
        for number in range(stream.between(1, 2)):
            self._group(f"group-{number + 1}")
        if stream.happens(600_000):
            self.add(self.others, "admin-1", self._plain(Admin, AdminApplication))

    def _populate_transactions(self) -> None:
        """Choose clients with transactions. Some of them have the same transactional id, so they replace each other."""
        stream = self._stream
        self._version = stream.pick([1, 2, 2, 2])
        self.add(self.senders, "producer-1", self._sender(0))
        for number in range(stream.between(1, 3)):
            self.add(self.senders, f"transactions-{number + 1}", self._transactions(f"id-{stream.between(1, 2)}"))
        for number in range(stream.between(1, 2)):
            self.add(self.members, f"copier-{number + 1}", self._copier())
        if stream.happens(500_000):
            self.add(self.others, "reader-1", self._reader())

    def _transactional(self) -> dict[str, Any]:
        stream = self._stream
        return {
            "version": self._version,
            "transaction_timeout_ms": stream.between(2000, 10_000),
            "linger_ms": stream.pick([0, 0, 5]),
            "batch_size": stream.pick([200, 16_384]),
            "request_timeout_ms": stream.between(800, 5000),
            "delivery_timeout_ms": stream.between(5000, 20_000),
        }

    def _transactions(self, transactional_id: str) -> Make:
        options = self._transactional()
        habits = TransactionHabits(
            most_sends=self._stream.between(1, 6),
            most_pause_ms=self._stream.pick([20, 120, 600]),
            slow_ppm=self._stream.pick([0, 30_000, 100_000]),
        )

        application = partial(TransactionApplication, habits=habits)
        return self.client(TransactionalProducer, application, transactional_id=transactional_id, **options)

    def _copier(self) -> Make:
        stream = self._stream
        session_ms = stream.between(3000, 9000)
        options = {**self._consumer_options(), "speaks": {}}
        habits = self._reading_habits("none")
        producing = self._transactional()

        def make(process: ClientProcess) -> Application:
            own = self.own_stream(process)
            consumer = self.connect(
                Consumer,
                process,
                group_id=COPIERS,
                session_timeout_ms=session_ms,
                heartbeat_interval_ms=session_ms // 3,
                max_poll_interval_ms=15_000,
                auto_offset_reset="earliest",
                **options,
            )
            producer = self.connect(TransactionalProducer, process, transactional_id=process.host, **producing)
            return CopyingApplication(consumer, producer, self.shared, own, process.host, habits)

        return make

    def _speaks(self) -> dict[int, tuple[int, int]]:
        """Choose the supported versions of a client. Most clients support all versions, and some only older ones."""
        stream = self._stream
        if stream.happens(650_000):
            return {}
        keys = sorted(_REQUESTS + _TRANSACTIONAL_REQUESTS) if self.profile.transactions else _REQUESTS
        requests = ((key, SPOKEN[key]) for key in keys)
        return {key: (low, stream.between(low, high)) for key, (low, high) in requests if stream.happens(400_000)}

    def _sender(self, number: int) -> Make:
        stream = self._stream
        idempotent = not self.profile.retrying and (number == 0 or stream.happens(500_000))
        repeats = idempotent or self.profile.retrying
        options: dict[str, Any] = {
            "idempotent": idempotent,
            "acks": -1 if repeats or self.profile.brokers > 1 else stream.pick([-1, 1, 1, 0]),
            "linger_ms": stream.pick([0, 0, 5, 50]),
            "batch_size": stream.pick([200, 1000, 16_384]),
            "max_in_flight": stream.between(1, 5) if idempotent else 1,
            "retries": 2_147_483_647 if repeats else 0,
            "request_timeout_ms": stream.between(800, 5000),
            "delivery_timeout_ms": stream.between(5000, 20_000),
            "speaks": self._speaks(),
        }
        small = self.profile.small
        habits = SendingHabits(
            threads=1 if small else stream.between(1, 4),
            most_sends=stream.between(1, 5) if idempotent else 1,
            least_pause_ms=self._least_ms if small else stream.pick([0, 5, 20]),
            most_pause_ms=self._most_ms if small else stream.pick([20, 120, 600]),
            most_padding=stream.pick([0, 60, 900]),
            keyed=stream.happens(500_000),
        )
        return self.client(Producer, partial(SendingApplication, habits=habits), **options)

    def _consumer_options(self) -> dict[str, Any]:
        stream = self._stream
        min_bytes, max_partition_bytes = stream.pick([(1, 300), (1, 4000), (1, 1_048_576), (2000, 1_048_576)])
        longer_ms = 1000 * (self.profile.slowdown - 1)
        return {
            "max_wait_ms": stream.pick([1000] if self.profile.small else [20, 100, 500]) + longer_ms,
            "min_bytes": min_bytes,
            "max_partition_bytes": max_partition_bytes,
            "fetch_sessions": stream.happens(750_000),
            "committed_only": self.profile.transactions,
            "request_timeout_ms": stream.between(1500, 6000) + longer_ms,
            "speaks": self._speaks(),
        }

    def _reader(self) -> Make:
        options = self._consumer_options()
        habits = self._reading_habits("none")
        return self.client(
            Consumer, partial(ReadingApplication, habits=habits), auto_offset_reset="earliest", **options
        )

    def _reading_habits(self, commits: str) -> ReadingHabits:
        stream = self._stream
        small = self.profile.small
        return ReadingHabits(
            least_pause_ms=self._least_ms if small else stream.pick([5, 20, 100]),
            most_pause_ms=self._most_ms if small else stream.pick([100, 300, 1500]),
            most_records=stream.pick([1, 10, 500]),
            commits=commits,
            commit_ppm=stream.pick([200_000, 700_000, 1_000_000]),
            rewind_ppm=stream.pick([0, 10_000]),
            slow_ppm=stream.pick([0, 0, 15_000]),
            generations=self.profile.group_protocol == "classic",
            commit_first=self.profile.commit_first,
        )

    @property
    def configured_members(self) -> Collection[str]:
        return [process.host for process in self.members if process.host in self._configured]

    def _group(self, group_id: str) -> None:
        stream = self._stream
        assignors = stream.pick([["range"], ["roundrobin"], ["cooperative-sticky"], ["roundrobin", "range"]])
        commits = "sync" if self.profile.commit_first else stream.pick(["sync", "sync", "async", "auto"])
        fixed = stream.happens(200_000)
        session_ms = stream.between(3000, 9000)
        options: dict[str, Any] = {
            "group_id": group_id,
            "assignors": assignors,
            "session_timeout_ms": session_ms,
            "heartbeat_interval_ms": session_ms // 3,
            "max_poll_interval_ms": stream.between(4000, 15_000),
            "auto_commit": commits == "auto",
            "auto_commit_interval_ms": stream.pick([300, 1000, 5000]),
            "auto_offset_reset": "earliest",
            "api_timeout_ms": stream.between(3000, 15_000),
        }
        protocol = self.profile.group_protocol
        members = (3 if protocol in {"streams", "mixed"} else 2) if self.profile.small else stream.between(1, 3)
        names = [f"{group_id}-member-{number + 1}" for number in range(members)]
        names += [name for name in self._fixed if name.startswith(f"{group_id}-") and name not in names]
        self._configured |= self._fixed.keys() & names
        for number, name in enumerate(names):
            options["instance_id"] = f"{group_id}-instance-{number + 1}" if fixed else None
            own = {**options, **self._consumer_options(), **self._fixed.get(name, {})}
            if protocol != "classic":
                own |= {"group_protocol": protocol, "speaks": {}, "heartbeat_interval_ms": 1000}
            make = self._member(own, commits)
            self.add(self.members, name, make)

    def _member(self, options: Mapping[str, Any], commits: str) -> Make:
        habits = self._reading_habits(commits)

        def make(process: ClientProcess) -> Application:
            own = self.own_stream(process)
            chosen = dict(options)
            if self.profile.group_protocol == "mixed":
                chosen["group_protocol"] = own.pick(["classic", "consumer"])
            client = self.connect(Consumer, process, **chosen)
            return MemberApplication(client, self.shared, own, process.host, habits)

        return make

    def _share_member(self) -> Make:
        options: dict[str, Any] = {
            "group_id": sharing.GROUP,
            "topic": sharing.TOPIC,
            "max_records": self._stream.pick([3, 1, 500]),
            "strict": self._stream.happens(500_000),
            "request_timeout_ms": self._stream.between(2000, 6000),
        }
        application = partial(sharing.SharingApplication, limit=int(self.settings[sharing.LIMIT]))
        return self.client(ShareConsumer, application, **options)

    def _plain(self, kind: type[Admin | Producer], application: Callable[..., Application]) -> Make:
        return self.client(kind, application, request_timeout_ms=3000)

    def faults(self, after_ms: int) -> list[Fault]:
        brokers = [broker.name for broker in self.brokers]
        clients = [one.host for one in self.clients if one.host.startswith(self.profile.victims)]
        stream = self.world.choices.stream("faults")
        return draw_plan(stream, self.profile, self._fsync, brokers, clients, after_ms=after_ms)

    def groups(self) -> dict[str, Mapping[str, str]]:
        """Choose the configs of the share group."""
        return (
            {sharing.GROUP: sharing.group_configs(self._stream, self.shared)}
            if self.profile.group_protocol == "share"
            else {}
        )

    def topics(self) -> dict[str, tuple[int, Mapping[str, str]]]:
        """Choose the configs of the workload's topics: small segments, dense indexes, or defaults."""
        stream = self._stream
        configs = {}
        if stream.happens(600_000):
            configs["segment.ms"] = str(stream.pick([500, 2000, 8000]))
        if stream.happens(500_000):
            configs["index.interval.bytes"] = str(stream.pick([0, 64, 1024]))
        if stream.happens(200_000):
            configs["message.timestamp.type"] = "LogAppendTime"
        if self.profile.transactions:  # a broker whose clock is an hour late must not refuse the copies for ever
            configs["message.timestamp.after.max.ms"] = str(2**63 - 1)
        return {topic: (partitions, configs) for topic, partitions in self.shared.topics.items()}
