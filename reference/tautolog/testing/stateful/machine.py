"""`KafkaMachine`: the rules that Hypothesis chooses from. The cluster checks what they see, so no rule asserts anything.

No precondition and no argument depends on a result, because real brokers give other results when Hypothesis repeats an example.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any, Final, TypeVar

import attrs
from hypothesis import strategies as st
from hypothesis.errors import InvalidArgument
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from tautolog.core.partition.fetch.fetches import BY_RACK
from tautolog.testing.fixtures.brokers import Kafka
from tautolog.testing.stateful import progress, strategies
from tautolog.testing.stateful.background import OUTPUT
from tautolog.testing.stateful.clients import REQUEST_MS, SESSION_MS
from tautolog.testing.stateful.cluster import Cluster
from tautolog.testing.stateful.real.transport import faults_of
from tautolog.testing.stateful.results import CallResult
from tautolog.testing.stateful.search import search
from tautolog.testing.stateful.simulator import SLOW_DISK, faults_in
from tautolog.testing.stateful.strategies import Workload
from tautolog.testing.stateful.swarm import FEATURES
from tautolog.testing.stateful.targets import ExternalKafka, SimulatedKafka
from tautolog.testing.stateful.under_hypothesis import deadline_problem, warn_without_failing
from tautolog.testing.stateful.workload import APPLICATIONS, CLIENT_FAULTS, FAULT_DURATIONS_MS

_Rule = TypeVar("_Rule", bound=Callable[..., None])
PARTITIONS: Final = st.sampled_from([("orders", 0), ("orders", 1), ("events", 0)])
PRODUCERS: Final = st.sampled_from(["idempotent", "plain"])
CONSUMERS: Final = st.sampled_from(["member-1", "member-2"])
KEYS: Final = st.sampled_from(["a", "b"])
TIMEOUTS_MS: Final = st.sampled_from([2000, 0, 1, 5])
"""The timeouts of requests. With a short timeout, the next rule runs while the request is in flight."""
DURATIONS_MS: Final = st.sampled_from([100, 100, 400, 1000, 1000, 4000, 4000, 7000])
"""The last ones outlast the sessions of brokers and consumers. Most are short, because long faults pile up until nothing works."""
OVERLAPS_MS: Final = st.sampled_from([100, 0, 100, 400, 1000, None])
"""Without a majority, brokers and clients only retry. It is riskier when a lagging broker returns just as another one fails."""
DELAYS_US: Final = (0, 300, 1500, 5000)
"""After a request: before its write is replicated, before it is synced, and around its response."""
MOMENT_MS: Final = 1000
"""How long a rule waits for the moment of its fault."""
FAILOVERS: Final = ("kill", "stop", "power-off", "isolate", "pause")
REAL_EVERY_MS: Final = 200
"""Real brokers cost time and not CPU, so no example draws a low rate there. They get no churn either, which mostly waits."""
LATE_PERCENTS: Final = (0, 0, 3, 10)
REAL_LATE_PERCENTS: Final = (0, 5, 10, 20)
"""A late request blocks its application for seconds. But a Kafka that has only an address offers few other faults."""
REBALANCE_MS: Final = 1300
"""How long a group of the workload needs to notice a change: a heartbeat interval, and a few polls."""
MOST_LASTING_FAULTS: Final = 2
"""Each costs as much as ten other rules, and an example in which Hypothesis has switched most rules off would have dozens."""
SETUP_MS: Final = 30_000
FIRST_TRANSACTIONAL: Final = "transactional-1"
"""The setup must not read the state of the machine, because the rule that starts the cluster may have changed it already."""
_STOCK_TARGET: Final = SimulatedKafka(check_invariants=True)


def _faults(target: SimulatedKafka | Kafka | ExternalKafka) -> Collection[str]:
    return faults_in(target) if isinstance(target, SimulatedKafka) else faults_of(target)


def _one_of(options: Callable[[KafkaMachine], Sequence[Any]]) -> st.SearchStrategy[Any]:
    """A choice whose options depend on the target, or on the rules that a subclass has kept."""
    return st.runner().flatmap(lambda machine: st.sampled_from(options(machine)))


def _is_simulated(machine: KafkaMachine) -> bool:
    return isinstance(machine.target, SimulatedKafka)


def _brokers(machine: KafkaMachine) -> Sequence[int]:
    target = machine.target
    return range(1, target.brokers + 1) if isinstance(target, SimulatedKafka) else machine.cluster.brokers


def _allowed(machine: KafkaMachine, faults: Sequence[str]) -> list[str]:
    """A subclass that removes or replaces the rule of a fault gets that fault from no other rule."""
    kept = [fault for fault in faults if getattr(getattr(machine, fault.replace("-", "_")), "fault", None) == fault]
    return [fault for fault in kept if fault in _faults(machine.target)]


def _keeps(machine: KafkaMachine, name: str) -> bool:
    """Whether a subclass has neither removed nor replaced a rule."""
    return getattr(type(machine), name) is getattr(KafkaMachine, name)


def _method(machine: KafkaMachine, name: str) -> Callable[..., None]:
    """A rule as a part of another one, which must still work if a subclass has set it to None."""
    return getattr(machine, name) or partial(getattr(KafkaMachine, name), machine)


def _aims(machine: KafkaMachine) -> Sequence[tuple[str, str]]:
    of_features = tuple(aim for feature in _features(machine) for aim in FEATURES[feature].aims)
    return strategies.AFTER_REQUESTS + (strategies.AFTER_EVENTS + of_features) * _is_simulated(machine)


def _features(machine: KafkaMachine) -> Sequence[str]:
    drawn = machine._drawn_workload  # noqa: SLF001  # a part of the machine
    return (drawn and drawn.features) or ()


def _open_features(machine: KafkaMachine, chosen: Workload) -> list[str]:
    """The features that an example may draw. None of them undoes what a subclass has pinned or removed."""
    undoes = {
        "reassignments": chosen.replicas is not None,
        "delete records": chosen.retention_ms == -1 or not _keeps(machine, "set_retention"),
        "small limits": not _is_simulated(machine),
        "static members": "groups" in _lacks(machine),
        "commit metadata": "groups" in _lacks(machine),
    }
    return [feature for feature in FEATURES if not undoes.get(feature) and feature not in _lacks(machine)]


def _lacks(machine: KafkaMachine) -> Collection[str]:
    return machine._left_out if _is_simulated(machine) else machine._cluster_before_set_up().lacks  # noqa: SLF001  # a part of the machine


def _needs(feature: str) -> Callable[[_Rule], _Rule]:
    return precondition(lambda machine: feature not in _lacks(machine))


def _applications(machine: KafkaMachine) -> list[str]:
    return [name for name, kind in APPLICATIONS.items() if kind.needs not in _lacks(machine)]


def _peers(machine: KafkaMachine) -> list[tuple[str, str]]:
    return [peers for peers in strategies.PEERS if peers[0] in _applications(machine)]


def _held_requests(machine: KafkaMachine) -> list[tuple[str, str]]:
    of_clients = [held for held in strategies.HELD_OF_CLIENTS if held[1] in _applications(machine)]
    return [
        *of_clients,
        *strategies.HELD_OF_BROKERS * (len(_brokers(machine)) > 1) * len(_allowed(machine, ["isolate"])),
    ]


def _lasting_faults(machine: KafkaMachine) -> list[str]:
    target = machine.target
    if not (isinstance(target, SimulatedKafka) and target.check_invariants and _keeps(machine, "heal")):
        return []
    # With `always`, each send needs a sync of all its replicas, so only a third broker can have no part in it.
    has_slow_disk = _keeps(machine, "slow_down") and (target.brokers >= 3 or target.fsync != "always")
    return _allowed(machine, progress.OUTAGES) * (target.brokers >= 3) + [SLOW_DISK] * 2 * has_slow_disk


def _has_own_rules(machine: KafkaMachine) -> bool:
    """Hypothesis marks rules and invariants with attributes."""
    members = {name: getattr(type(machine), name) for name in dir(type(machine)) if name != "TestCase"}
    return any(
        member is not getattr(KafkaMachine, name, None)
        and any(mark.startswith("hypothesis_stateful_") for mark in getattr(member, "__dict__", ()))
        for name, member in members.items()
    )


def _is_busy(machine: KafkaMachine) -> bool:
    return machine._drawn_workload is not None  # noqa: SLF001  # a part of the machine


def _workloads(machine: KafkaMachine) -> st.SearchStrategy[Workload | None]:
    """A subclass also chooses with its `group_protocol`, and by removing the rule that lowers `min.insync.replicas`."""
    if (chosen := machine.background_workload) is None:
        return st.none()
    features = _open_features(machine, chosen)
    if isinstance(machine.target, SimulatedKafka):
        brokers, version = machine.target.brokers, 2
    else:
        admin = machine._cluster_before_set_up()._session.admin  # noqa: SLF001  # a part of the machine
        brokers, version = len(admin.brokers), admin.transaction_version
        chosen = attrs.evolve(chosen, every_ms=chosen.every_ms or REAL_EVERY_MS)
        if chosen.retention_ms is None:  # the clocks may differ, so a short retention would excuse any loss
            chosen = attrs.evolve(chosen, retention_ms=-1)
    if not _keeps(machine, "disturb_application") or not _is_simulated(machine):
        chosen = attrs.evolve(chosen, churn_percent=chosen.churn_percent or 0)
    if not _keeps(machine, "deliver_late"):
        chosen = attrs.evolve(chosen, late_percent=chosen.late_percent or 0)
    owners = [machine, *(kind for kind in type(machine).__mro__ if kind is not KafkaMachine)]
    if any("group_protocol" in vars(owner) for owner in owners) or "consumer protocol" in _lacks(machine):
        chosen = attrs.evolve(chosen, group_protocol=chosen.group_protocol or machine.group_protocol)
    if not _keeps(machine, "set_min_insync_replicas"):
        least = chosen.min_insync_replicas or min(2, chosen.replicas or brokers)
        chosen = attrs.evolve(chosen, min_insync_replicas=least)
    return strategies.workloads(
        chosen, brokers, version, LATE_PERCENTS if _is_simulated(machine) else REAL_LATE_PERCENTS, features
    )


BROKERS: Final = _one_of(_brokers)
DELAYS: Final = _one_of(lambda machine: DELAYS_US if _is_simulated(machine) else (0,))


def _fault_rule(fault: str) -> Callable[..., None]:
    """A rule for each fault, because Hypothesis switches some rules off in each example, and so tries faults alone and together.

    `broker` is a node id, or a role and a moment. The rule sends a record just before the fault and one after it.
    """

    def inject(
        self: KafkaMachine,
        broker: int | tuple[str, str],
        for_ms: int,
        to: tuple[str, int],
        delay_us: int = 0,
        overlap_ms: int | None = None,
    ) -> None:
        # A subclass without the stock rule `heal` may rely on the duration of its own faults.
        begin = partial(
            self.cluster.fault, fault, for_ms=for_ms, overlap_ms=overlap_ms if _keeps(self, "heal") else None
        )
        self.cluster.send("idempotent", *to, key="a", timeout_ms=1)
        if isinstance(broker, int):
            begin(broker)
        else:
            begin(broker[0], after=broker[1], delay_us=delay_us, timeout_ms=200)
        self.cluster.send(
            "idempotent", *to, key="b", timeout_ms=0 if self._deleted and to[0] == "events" else REQUEST_MS
        )
        self._end_if_failed()

    inject.__name__ = fault.replace("-", "_")
    inject.__dict__["fault"] = fault
    as_rule = rule(
        broker=BROKERS | _one_of(_aims), for_ms=DURATIONS_MS, to=PARTITIONS, delay_us=DELAYS, overlap_ms=OVERLAPS_MS
    )
    return precondition(lambda self: fault in _faults(self.target))(as_rule(inject))


class KafkaMachine(RuleBasedStateMachine):
    """A state machine of Hypothesis that sends, polls, commits, changes topics and injects faults. Subclass it to add rules.

    Each example has a new `Cluster` in `self.cluster`, with:

    - the topic `orders`, which has two partitions and keeps all records;
    - the topic `events`, which has one partition, and which rules compact, let expire, delete and create;
    - the producers `idempotent` and `plain`, and a transactional one whose name is in `self.transactional`;
    - the consumers `member-1` and `member-2` of the group `billing`, which reads both topics;
    - the applications of `Cluster.start_workload`, which have their own topics and groups.

    A subclass leaves a rule out by setting its name to None. Without the rule of a fault, no other rule injects that fault. A warning names the rules whose fault the target lacks.

    Args:
        target: as for `Cluster`. By default it is the attribute `target` of the class. The stock machine has
            `SimulatedKafka(check_invariants=True)`, and a subclass `SimulatedKafka()`.

    Attributes:
        group_protocol: the protocol of the consumers, `classic` by default.
        background_workload: a `Workload` with the choices that examples must not draw, or None for an idle cluster.
        fail_on_known_flaws: as for `Cluster`.

    """

    target: SimulatedKafka | Kafka | ExternalKafka = _STOCK_TARGET
    group_protocol = "classic"
    background_workload: Workload | None = Workload()
    fail_on_known_flaws = False
    _left_out: frozenset[str] = frozenset()

    def __init__(self, target: SimulatedKafka | Kafka | ExternalKafka | None = None) -> None:
        super().__init__()
        if target is not None:
            self.target = target
        elif self.target is _STOCK_TARGET and type(self) is not KafkaMachine:
            self.target = SimulatedKafka()  # the rules of a subclass may rely on a run that goes on after a wrong step
        if not isinstance(self.target, SimulatedKafka | Kafka | ExternalKafka):
            raise TypeError(
                f"target={self.target!r}: expected a SimulatedKafka, a Kafka, or ExternalKafka('HOST:PORT')"
            )
        if problem := deadline_problem():
            raise InvalidArgument(problem)
        self.transactional = FIRST_TRANSACTIONAL
        self._seed = self._outlasted_faults = 0
        self._in_transaction = self._deleted = self._has_stock_clients = False
        self._drawn_workload: Workload | None = None
        self._started_cluster: Cluster | None = None

    @property
    def cluster(self) -> Cluster:
        """The cluster of this example."""
        # The cluster starts with the first rule that needs it, because Hypothesis drops many examples before that rule
        # while it shrinks.
        if not self._has_stock_clients:
            cluster, self._has_stock_clients = self._cluster_before_set_up(), True
            self._set_up(cluster)
            self.__start_workload()
        return self._cluster_before_set_up()

    def _cluster_before_set_up(self) -> Cluster:
        if self._started_cluster is None:
            self._started_cluster = self._new_cluster()
            self._started_cluster._shrinks_alone = not _has_own_rules(self)  # noqa: SLF001  # not for users
            if self._left_out:
                self._started_cluster.leave_out(sorted(self._left_out))
        return self._started_cluster

    def _target_of_example(self) -> SimulatedKafka | Kafka | ExternalKafka:
        """Two features also need something of simulated brokers."""
        target, features = self.target, _features(self)
        if not isinstance(target, SimulatedKafka):
            return target
        if "follower fetching" in features:
            target = attrs.evolve(target, config={"replica.selector.class": BY_RACK, **target.config})
        return attrs.evolve(target, small_limits=target.small_limits or "small limits" in features)

    def _new_cluster(self) -> Cluster:
        return Cluster(self._target_of_example(), seed=self._seed, fail_on_known_flaws=self.fail_on_known_flaws)

    # Two underscores keep these likely names free for subclasses.

    def __start_workload(self) -> None:
        if (drawn := self._drawn_workload) is None:
            return
        config: dict[str, object] = {"min.insync.replicas": drawn.min_insync_replicas, "segment.ms": 2000}
        if drawn.compacted:
            config |= {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01}
        if drawn.retention_ms != -1:
            policy = "compact,delete" if drawn.compacted else "delete"
            config |= {"cleanup.policy": policy, "retention.ms": drawn.retention_ms}
        if drawn.compacted and _is_simulated(self):
            config["delete.retention.ms"] = 2000
        options = attrs.asdict(drawn, filter=attrs.filters.exclude("min_insync_replicas", "compacted", "retention_ms"))
        options["features"] = drawn.features or ()  # a test that calls `start` itself need not name any
        started = self.cluster.start_workload(config, seed=self._seed, **options)
        assert started.ok, f"the topics of the workload could not be created: {started}"
        self.cluster.wait(REBALANCE_MS)  # otherwise the first faults would find no transaction and no offset

    def _set_up(self, cluster: Cluster) -> None:
        session = cluster._session  # noqa: SLF001  # not for users
        for topic, partitions in (("orders", 2), ("events", 1)):
            session.require_created(topic, created := cluster.create_topic(topic, partitions))
            assert created.ok, f"the topic {topic} could not be created: {created}"
        if not _is_simulated(self):
            session.admin.check_idempotence()
        started = [self.__start_producer("idempotent"), self.__start_producer("plain")]
        with cluster._optional("transactions"):  # noqa: SLF001  # same
            if "transactions" not in cluster.lacks:
                started.append(
                    cluster.start_producer(FIRST_TRANSACTIONAL, transactional_id="payments", timeout_ms=SETUP_MS)
                )
        with cluster._optional("groups"):  # noqa: SLF001  # same
            if "groups" not in cluster.lacks:
                started += [self._start_consumer(member, SETUP_MS) for member in ("member-1", "member-2")]
        problem = session.refusals.errors.explain("a client has not started, although there was no fault")
        assert all(result.ok for result in started), problem

    @precondition(lambda self: not self._has_stock_clients and not _is_simulated(self))
    @invariant()
    def _start_clients(self) -> None:
        """The set-up shows what real brokers refuse, and Hypothesis must know that before it chooses the first rule."""
        _ = self.cluster

    def __start_producer(self, producer: str) -> CallResult:
        idempotent = producer == "idempotent" and "idempotence" not in self.cluster.lacks
        return self.cluster.start_producer(producer, idempotent=idempotent)

    def _start_consumer(self, consumer: str, timeout_ms: int) -> CallResult:
        topics = ["orders", "events"]
        return self.cluster.start_consumer(
            consumer, "billing", topics, protocol=self.group_protocol, timeout_ms=timeout_ms
        )

    @initialize(seed=st.integers(0, 2**16), workload=st.runner().flatmap(_workloads))
    def start(self, seed: int, workload: Workload | None = None) -> None:
        """Choose the seed and the background workload."""
        self._seed, self._drawn_workload = seed, workload
        if self._has_stock_clients:  # by a subclass
            self.__start_workload()
        available = _faults(self.target)
        faults = {
            name: getattr(getattr(type(self), name), "fault", None) for name in dir(type(self)) if name != "TestCase"
        }
        if left_out := [name for name, fault in faults.items() if fault and fault not in available]:
            warnings.warn(
                f"this Kafka lacks the faults of these rules, so they are left out: {', '.join(left_out)}", stacklevel=1
            )
        if lacks := ", ".join(sorted(_lacks(self))):
            warn_without_failing(f"this Kafka lacks these features, so the test leaves them out: {lacks}")

    @classmethod
    def search(
        cls,
        target: SimulatedKafka | Kafka | ExternalKafka | None = None,
        *,
        seconds: float,
        steps: int = 40,
        seed: int | None = None,
    ) -> dict[str, int]:
        """Begin fresh examples of `steps` rules for this time, and raise the first failure without shrinking it. This suits real brokers.

        Return the number of `examples`, and the sums of `Cluster.counts`. The same `seed` draws the same rules.
        """
        __tracebackhide__ = True
        if target is None and cls is KafkaMachine:
            target = cls.target  # the search runs a subclass
        return search(cls, [] if target is None else [target], seconds, steps, seed)

    def teardown(self) -> None:
        """Check the run with `Cluster.assert_holds`."""
        __tracebackhide__ = True
        if self._started_cluster is not None:
            self._started_cluster.assert_holds()

    def _end_if_failed(self) -> None:
        """After a violation, later rules would only make the example longer."""
        __tracebackhide__ = True
        if self.cluster._session.has_failed():  # noqa: SLF001  # not for users
            self.cluster.assert_holds()

    # producers

    @rule(producer=PRODUCERS, to=PARTITIONS, key=KEYS)
    def send(self, producer: str, to: tuple[str, int], key: str) -> None:
        """Send a record, and wait for the result."""
        self.cluster.send(producer, *to, key=key)

    @rule(producer=PRODUCERS, to=PARTITIONS, count=st.integers(1, 4), padding=st.sampled_from([0, 20_000]))
    def send_without_waiting(self, producer: str, to: tuple[str, int], count: int, padding: int) -> None:
        """Send records that are still in flight during the next rule."""
        for number in range(count):
            self.cluster.send(producer, *to, key="ab"[number % 2], padding=padding, timeout_ms=0)

    @rule(producer=PRODUCERS)
    def restart_producer(self, producer: str) -> None:
        """Kill a producer, and start it again."""
        self.__start_producer(producer)

    # transactions

    @_needs("transactions")
    @rule(to=PARTITIONS, key=KEYS, timeout_ms=TIMEOUTS_MS)
    def send_in_transaction(self, to: tuple[str, int], key: str, timeout_ms: int) -> None:
        """Send a record in the open transaction, or in a new one."""
        self._in_transaction = True
        self.cluster.send(self.transactional, *to, key=key, timeout_ms=timeout_ms)

    @precondition(lambda self: self._in_transaction)
    @rule(timeout_ms=TIMEOUTS_MS)
    def commit_transaction(self, timeout_ms: int) -> None:
        """Commit the open transaction."""
        self._in_transaction = False
        self.cluster.commit_transaction(self.transactional, timeout_ms=timeout_ms)

    @precondition(lambda self: self._in_transaction)
    @rule(timeout_ms=TIMEOUTS_MS)
    def abort_transaction(self, timeout_ms: int) -> None:
        """Abort the open transaction."""
        self._in_transaction = False
        self.cluster.abort_transaction(self.transactional, timeout_ms=timeout_ms)

    @_needs("transactions")
    @rule(to=st.lists(PARTITIONS, min_size=1, max_size=3), commit=st.booleans())
    def transaction(self, to: list[tuple[str, int]], *, commit: bool) -> None:
        """Send records in a transaction, and end it."""
        for place in to:
            _method(self, "send_in_transaction")(place, "b", 0)
        _method(self, "commit_transaction" if commit else "abort_transaction")(2000)

    @_needs("transactions")
    @rule(to=PARTITIONS)
    def replace_transactional_producer(self, to: tuple[str, int]) -> None:
        """Start another producer with the transactional id. The old one does not know it, and tries to send and commit."""
        old, self._in_transaction = self.transactional, False
        self.transactional = "transactional-2" if old == FIRST_TRANSACTIONAL else FIRST_TRANSACTIONAL
        self.cluster.start_producer(self.transactional, transactional_id="payments")
        self.cluster.send(old, *to, key="a")
        self.cluster.commit_transaction(old)

    # consumers

    @_needs("groups")
    @rule(consumer=CONSUMERS, max_records=st.sampled_from([500, 1]))
    def poll(self, consumer: str, max_records: int) -> None:
        """Process records without a commit."""
        self.cluster.poll(consumer, max_records, timeout_ms=500)

    @_needs("groups")
    @rule(consumer=CONSUMERS, timeout_ms=TIMEOUTS_MS)
    def commit(self, consumer: str, timeout_ms: int) -> None:
        """Commit what a consumer has processed."""
        self.cluster.commit(consumer, timeout_ms=timeout_ms)

    @_needs("groups")
    @rule(to=PARTITIONS, consumer=CONSUMERS)
    def send_poll_and_commit(self, to: tuple[str, int], consumer: str) -> None:
        """Send a record, and let a consumer process and commit what it has got."""
        self.cluster.send("idempotent", *to, key="a")
        self.cluster.poll(consumer, timeout_ms=500)
        self.cluster.commit(consumer)

    @_needs("groups")
    @rule(consumer=CONSUMERS)
    def pause_consumer(self, consumer: str) -> None:
        """Freeze a consumer until its next rule, so that its group may remove it."""
        self.cluster.pause_consumer(consumer)

    @_needs("groups")
    @rule(consumer=CONSUMERS)
    def restart_consumer(self, consumer: str) -> None:
        """Kill a consumer, and start it again."""
        self._start_consumer(consumer, 0)

    # topics

    @_needs("alter configs")
    @rule(retention_ms=st.sampled_from([-1, 3_600_000, 1000]))
    def set_retention(self, retention_ms: int) -> None:
        """Let the records of `events` expire, or keep them."""
        self.cluster.configure_topic("events", {"retention.ms": retention_ms, "segment.ms": 100})

    @_needs("alter configs")
    @rule(policy=st.sampled_from(["compact", "delete", "compact,delete"]))
    def set_cleanup_policy(self, policy: str) -> None:
        """Switch the compaction of `events` on or off."""
        self.cluster.configure_topic(
            "events", {"cleanup.policy": policy, "segment.ms": 100, "min.cleanable.dirty.ratio": 0.01}
        )

    @_needs("alter configs")
    @rule(topic=st.sampled_from(["orders", "events"]), replicas=st.integers(1, 3))
    def set_min_insync_replicas(self, topic: str, replicas: int) -> None:
        """Change `min.insync.replicas`."""
        self.cluster.configure_topic(topic, {"min.insync.replicas": min(replicas, len(self.cluster.brokers))})

    @_needs("delete topics")
    @rule(topic=st.just("events"))
    def delete_topic(self, topic: str) -> None:
        """Delete `events`."""
        self._deleted = True
        self.cluster.delete_topic(topic)

    @precondition(lambda self: self._deleted)
    @rule(topic=st.just("events"))
    def create_topic(self, topic: str) -> None:
        """Create `events` again."""
        self._deleted = False
        self.cluster.create_topic(topic)

    # time and faults

    @rule(ms=st.sampled_from([1, 20, 1000, 4000, 8000]))
    def wait(self, ms: int) -> None:
        """Let time pass."""
        self.cluster.wait(ms)

    @rule()
    def heal(self) -> None:
        """End all faults, and wait until the cluster is whole."""
        # Hypothesis pads its first examples with this rule, which is the simplest one. Some have no other, and need no cluster.
        if self._started_cluster is None and type(self) is KafkaMachine:
            return
        if [step.call for step in self.cluster._steps[-1:]] != ["heal"]:  # noqa: SLF001  # not for users
            self.cluster.heal()

    @precondition(lambda self: _is_busy(self) and self.heal is not None and bool(_allowed(self, FAILOVERS)))
    @rule(
        fault=_one_of(lambda machine: _allowed(machine, FAILOVERS)),
        aim=st.sampled_from((*strategies.AFTER_REQUESTS, ("all", "EndTxn"), ("all", "OffsetCommit"))),
        delay_us=DELAYS,
        for_ms=st.sampled_from([100, 1000, 4000]),
    )
    def fail_over_and_inspect(self, fault: str, aim: tuple[str, str], delay_us: int, for_ms: int) -> None:
        """Inject a fault by role, and read everything before the background clients go on."""
        if _keeps(self, "send_poll_and_commit") and "groups" not in _lacks(self):
            # What was acknowledged last is lost first, and the background clients commit only in a later round.
            self.cluster.send("idempotent", "orders", key="a", timeout_ms=100)
            for consumer in ("member-1", "member-2"):
                if self.cluster.poll(consumer, timeout_ms=10).value:
                    self.cluster.commit(consumer, timeout_ms=100)
        if not self.cluster.fault(fault, aim[0], after=aim[1], delay_us=delay_us, timeout_ms=MOMENT_MS).ok:
            self.cluster.fault(fault, aim[0])  # an earlier fault blocks that request
        self.cluster.inspect(for_ms)
        self._end_if_failed()

    @precondition(lambda self: _is_busy(self) and bool(_allowed(self, FAILOVERS)))
    @rule(
        faults=st.lists(_one_of(lambda machine: _allowed(machine, FAILOVERS)), min_size=2, max_size=3),
        delay_us=DELAYS,
        for_ms=st.sampled_from([1000, 400, 4000]),
    )
    def fail_leaders_in_turn(self, faults: list[str], delay_us: int, for_ms: int) -> None:
        """Inject a fault into each new leader of one partition, just before the previous one can catch up."""
        for fault in faults:
            if (leader := self.cluster.leader(OUTPUT)).ok:
                self.cluster.fault(
                    fault, leader.value, for_ms=for_ms, after="Produce", delay_us=delay_us, timeout_ms=400
                )
            self.cluster.wait(for_ms - 100)

    @precondition(lambda self: self._outlasted_faults < MOST_LASTING_FAULTS and bool(_lasting_faults(self)))
    @rule(fault=_one_of(_lasting_faults), aim=st.sampled_from(strategies.LASTING_AIMS), delay_us=DELAYS)
    def outlast_a_fault(self, fault: str, aim: tuple[str, str], delay_us: int) -> None:
        """With `check_invariants`, let a fault of one broker last, and require that the work goes on without it."""
        self._outlasted_faults += 1
        if _is_busy(self):
            self.cluster.outlast(fault, aim[0], after=aim[1], delay_us=delay_us)
        else:  # no request would come
            self.cluster.outlast(fault, aim[0].replace("receiver", "leader"))
        self._end_if_failed()

    @precondition(_is_busy)
    @rule(
        held=_one_of(_held_requests),
        response=st.sampled_from([False, False, True]),
        for_ms=st.sampled_from([2500, 2200, 3000, 500, 6000]),
        inspect=st.booleans(),
    )
    def deliver_late(self, held: tuple[str, str], for_ms: int, *, response: bool, inspect: bool) -> None:
        """Hold a request of the workload or its response, mostly until the sender has repeated it and gone on."""
        self.cluster.hold(*held, response=response, for_ms=for_ms, timeout_ms=MOMENT_MS)
        if inspect and _keeps(self, "heal"):
            self.cluster.wait(for_ms)
            self.cluster.inspect()
            self._end_if_failed()

    @precondition(_is_busy)
    @rule(
        application=_one_of(_applications),
        fault=st.sampled_from(CLIENT_FAULTS),
        for_ms=st.sampled_from(FAULT_DURATIONS_MS),
    )
    def disturb_application(self, application: str, fault: str, for_ms: int) -> None:
        """Kill, stop, pause, stall or replace an application of the workload."""
        self.cluster.disturb(application, fault, for_ms)

    @precondition(lambda self: _is_busy(self) and _keeps(self, "disturb_application") and bool(_peers(self)))
    @rule(
        peers=_one_of(_peers),
        fault=_one_of(lambda machine: _allowed(machine, FAILOVERS) or [None]),
        after_ms=st.sampled_from([REBALANCE_MS, REBALANCE_MS, 100]),
        for_ms=st.sampled_from([100, 1000, 4000]),
    )
    def fail_over_in_rebalance(self, peers: tuple[str, str], fault: str | None, after_ms: int, for_ms: int) -> None:
        """Restart a member while its peer stalls, which keeps their rebalance open, and inject a fault into the coordinator."""
        self.cluster.disturb(peers[0], "stop", REBALANCE_MS)
        self.cluster.wait(REBALANCE_MS)
        self.cluster.disturb(peers[1], "stall", SESSION_MS - 500)  # it must remain a member
        self.cluster.wait(after_ms)
        if fault is not None:
            is_classic = self._drawn_workload is not None and self._drawn_workload.group_protocol == "classic"
            heartbeat = "Heartbeat" if is_classic else "ConsumerGroupHeartbeat"
            self.cluster.fault(fault, "coordinator", for_ms=for_ms, after=heartbeat, timeout_ms=MOMENT_MS)

    stop = _fault_rule("stop")
    kill = _fault_rule("kill")
    power_off = _fault_rule("power-off")
    pause = _fault_rule("pause")
    isolate = _fault_rule("isolate")
    isolate_one_way = _fault_rule("isolate-one-way")
    cut_off = _fault_rule("cut-off")
    lose_responses = _fault_rule("lose-responses")
    slow_down = _fault_rule("slow-down")
    fill_disk = _fault_rule("fill-disk")
    fail_disk = _fault_rule("fail-disk")
    fail_sync = _fault_rule("fail-sync")
    clock_ahead = _fault_rule("clock-ahead")
    clock_behind = _fault_rule("clock-behind")
