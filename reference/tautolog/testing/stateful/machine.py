"""`KafkaMachine`: the rules that Hypothesis chooses from. The cluster checks what they see, so no rule asserts anything.

No precondition and no argument depends on a result, because real brokers give other results when Hypothesis repeats an example.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable, Sequence
from functools import cached_property, partial
from typing import Any, Final

import attrs
from hypothesis import strategies as st
from hypothesis.errors import InvalidArgument
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition

from tautolog.testing.fixtures.brokers import Kafka
from tautolog.testing.stateful.arguments import ArgumentError
from tautolog.testing.stateful.background.base import OUTPUT
from tautolog.testing.stateful.background.workload import CLIENT_FAULTS, FAULT_DURATIONS_MS
from tautolog.testing.stateful.brokers.targets import ExternalKafka, SimulatedKafka, with_checks
from tautolog.testing.stateful.clients.base import REQUEST_MS, SESSION_MS
from tautolog.testing.stateful.cluster import Cluster
from tautolog.testing.stateful.examples import strategies
from tautolog.testing.stateful.examples.options import RuleOptions
from tautolog.testing.stateful.examples.rules import (
    AIMS,
    BROKERS,
    CONSUMERS,
    DELAYS,
    EXAMPLES,
    FAILOVERS,
    KEYS,
    OPERATIONS,
    PARTITIONS,
    PRODUCERS,
    TIMEOUTS_MS,
    fault_rule,
    needs,
    one_of,
    rule_of,
    when,
)
from tautolog.testing.stateful.examples.scenarios import (
    BUSY,
    IDLE_MS,
    KINDS,
    LENGTHS_MS,
    NARROW,
    QUIET,
    SubsystemScenario,
)
from tautolog.testing.stateful.examples.search import search
from tautolog.testing.stateful.examples.strategies import Workload
from tautolog.testing.stateful.examples.subclassing import Overrides, choose_kinds, overrides_of
from tautolog.testing.stateful.examples.under_hypothesis import deadline_problem, warn_without_failing
from tautolog.testing.stateful.results import CallResult

MOMENT_MS: Final = 1000
"""How long a rule waits for the moment of its fault."""
REBALANCE_MS: Final = 1300
"""How long a group of the workload needs to notice a change: a heartbeat interval, and a few polls."""
MOST_LASTING_FAULTS: Final = 2
"""Each costs as much as ten other rules, and an example in which Hypothesis has switched most rules off would have dozens."""
SETUP_MS: Final = 30_000
FIRST_TRANSACTIONAL: Final = "transactional-1"
"""The setup must not read the state of the machine, because the rule that starts the cluster may have changed it already."""


class KafkaMachine(RuleBasedStateMachine):
    """A state machine of Hypothesis that sends, polls, commits, changes topics and injects faults. Subclass it to add rules.

    Each example has a new `Cluster` in `self.cluster`, and is of
    [one of four kinds](stateful-test.md#kinds-of-examples). A busy example has:

    - the topic `orders`, which has two partitions and keeps all records;
    - the topic `events`, which has one partition, and which rules compact, let expire, delete and create;
    - the producers `idempotent` and `plain`, and a transactional one whose name is in `self.transactional`;
    - the consumers `member-1` and `member-2` of the group `billing`, which reads both topics;
    - the applications of `Cluster.start_workload`, which have their own topics and groups.

    If a subclass has its own rules and busy examples, its other examples have these topics and clients, too.
    A subclass leaves a rule out by setting its name to None. With `kill = None`, no other rule kills a broker either.
    A warning names the rules whose fault the target lacks.

    Args:
        target: as for `Cluster`. By default it is the attribute `target` of the class. A `SimulatedKafka` gets
            `check_invariants` and `check_models`, unless it switches them off.

    Attributes:
        example_kinds: some of `busy`, `narrow`, `quiet` and `misbehaving`. By default all. Real brokers get only busy
            examples. The next two attributes apply only to those, so a subclass that sets one gets
            `["busy"]` by default.
        group_protocol: the protocol of the consumers, `classic` by default.
        background_workload: a `Workload` with the choices that examples must not draw, or None for an idle cluster.
        fail_on_known_flaws: as for `Cluster`.

    """

    target: SimulatedKafka | Kafka | ExternalKafka = SimulatedKafka()
    example_kinds: Sequence[str] = KINDS
    group_protocol = "classic"
    background_workload: Workload | None = Workload()
    fail_on_known_flaws = False
    _left_out: frozenset[str] = frozenset()
    _is_searching = False

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        choose_kinds(cls, KafkaMachine)

    def __init__(self, target: SimulatedKafka | Kafka | ExternalKafka | None = None) -> None:
        super().__init__()
        if target is not None:
            self.target = target
        if not isinstance(self.target, SimulatedKafka | Kafka | ExternalKafka):
            raise TypeError(
                f"target={self.target!r}: expected a SimulatedKafka, a Kafka, or ExternalKafka('HOST:PORT')"
            )
        if problem := deadline_problem():
            raise InvalidArgument(problem)
        self.transactional = FIRST_TRANSACTIONAL
        self._seed = self._outlasted_faults = 0
        self._set_up_ms: float = 0
        self._in_transaction = self._deleted = self._has_stock_clients = False
        self._drawn_workload: Workload | None = None
        self._drawn_scenario: SubsystemScenario | None = None
        self._started_cluster: Cluster | None = None

    @property
    def cluster(self) -> Cluster:
        """The cluster of this example."""
        # The cluster starts with the first rule that needs it, because Hypothesis drops many examples before that rule
        # while it shrinks.
        if not self._has_stock_clients:
            cluster, self._has_stock_clients = self._cluster_before_set_up(), True
            if self._needs_stock_topics:
                before_ms = cluster._session.now_ms()  # noqa: SLF001  # not for users
                self._set_up(cluster)
                self._set_up_ms = cluster._session.now_ms() - before_ms  # noqa: SLF001  # same
            self.__start_workload()
        return self._cluster_before_set_up()

    @initialize(seed=st.integers(0, 2**16), workload=EXAMPLES)
    def start(self, seed: int, workload: Workload | str | None = None) -> None:
        """Choose the seed, and the workload of a busy example or the name of another one, such as `narrow log`."""
        self._seed = seed
        if isinstance(workload, str):
            self._drawn_scenario = SubsystemScenario(workload, seed)
        else:
            self._drawn_workload = workload
        if self._has_stock_clients:  # by a subclass
            self.__start_workload()
        available = self._rule_options.offered_faults()
        if left_out := [name for name, fault in self._of_subclass.faults.items() if fault not in available]:
            warnings.warn(
                f"this Kafka lacks the faults of these rules, so they are left out: {', '.join(left_out)}", stacklevel=1
            )
        if lacks := ", ".join(sorted(self._rule_options.lacks)):
            warn_without_failing(f"this Kafka lacks these features, so the test leaves them out: {lacks}")

    @classmethod
    def search(
        cls,
        target: SimulatedKafka | Kafka | ExternalKafka | None = None,
        *,
        examples: int | None = None,
        seconds: float | None = None,
        steps: int = 40,
        seed: int | None = None,
        shrink: bool = False,
    ) -> dict[str, int]:
        """Run fresh examples of `steps` rules, each with its final checks, and raise the first failure.

        It ends after this many `examples`, and begins none after these `seconds`; pass at least one of the two.
        Return the number of `examples`, and the sums of `Cluster.counts`. The same `seed` draws the same rules.
        `shrink` [shrinks the failure](../how-to/run-property-tests-in-ci.md#shrinking), and needs the simulator.
        """
        __tracebackhide__ = True
        if shrink and isinstance(cls.target if target is None else target, Kafka | ExternalKafka):
            raise ValueError(
                "shrink=True needs a SimulatedKafka, because real brokers do not repeat a run; "
                "`tautolog test-broker HOST:PORT --replay FILE` shrinks the saved steps of their failure"
            )
        arguments = [] if target is None else [target]
        return search(cls, arguments, seconds=seconds, examples=examples, steps=steps, seed=seed, shrink=shrink)

    def teardown(self) -> None:
        """Check the run with `Cluster.assert_holds`."""
        __tracebackhide__ = True
        if isinstance(error := sys.exception(), ArgumentError) and not self._needs_stock_topics:
            error.add_note('the stock topics and clients exist only if example_kinds has "busy"')
        if self._started_cluster is not None:
            self._started_cluster.assert_holds()

    # busy examples: producers

    @rule_of(BUSY, producer=PRODUCERS, to=PARTITIONS, key=KEYS)
    def send(self, producer: str, to: tuple[str, int], key: str) -> None:
        """Send a record, and wait for the result."""
        self.cluster.send(producer, *to, key=key)

    @rule_of(BUSY, producer=PRODUCERS, to=PARTITIONS, count=st.integers(1, 4), padding=st.sampled_from([0, 20_000]))
    def send_without_waiting(self, producer: str, to: tuple[str, int], count: int, padding: int) -> None:
        """Send records that are still in flight during the next rule."""
        for number in range(count):
            self.cluster.send(producer, *to, key="ab"[number % 2], padding=padding, timeout_ms=0)

    @rule_of(BUSY, producer=PRODUCERS)
    def restart_producer(self, producer: str) -> None:
        """Kill a producer, and start it again."""
        self.__start_producer(producer)

    # transactions

    @needs("transactions")
    @rule_of(BUSY, to=PARTITIONS, key=KEYS, timeout_ms=TIMEOUTS_MS)
    def send_in_transaction(self, to: tuple[str, int], key: str, timeout_ms: int) -> None:
        """Send a record in the open transaction, or in a new one."""
        self._in_transaction = True
        self.cluster.send(self.transactional, *to, key=key, timeout_ms=timeout_ms)

    @precondition(lambda self: self._in_transaction)
    @rule_of(BUSY, timeout_ms=TIMEOUTS_MS)
    def commit_transaction(self, timeout_ms: int) -> None:
        """Commit the open transaction."""
        self._in_transaction = False
        self.cluster.commit_transaction(self.transactional, timeout_ms=timeout_ms)

    @precondition(lambda self: self._in_transaction)
    @rule_of(BUSY, timeout_ms=TIMEOUTS_MS)
    def abort_transaction(self, timeout_ms: int) -> None:
        """Abort the open transaction."""
        self._in_transaction = False
        self.cluster.abort_transaction(self.transactional, timeout_ms=timeout_ms)

    @needs("transactions")
    @rule_of(BUSY, to=st.lists(PARTITIONS, min_size=1, max_size=3), commit=st.booleans())
    def transaction(self, to: list[tuple[str, int]], *, commit: bool) -> None:
        """Send records in a transaction, and end it."""
        for place in to:
            self.__part("send_in_transaction")(place, "b", 0)
        self.__part("commit_transaction" if commit else "abort_transaction")(2000)

    @needs("transactions")
    @rule_of(BUSY, to=PARTITIONS)
    def replace_transactional_producer(self, to: tuple[str, int]) -> None:
        """Start another producer with the transactional id. The old one does not know it, and tries to send and commit."""
        old, self._in_transaction = self.transactional, False
        self.transactional = "transactional-2" if old == FIRST_TRANSACTIONAL else FIRST_TRANSACTIONAL
        self.cluster.start_producer(self.transactional, transactional_id="payments")
        self.cluster.send(old, *to, key="a")
        self.cluster.commit_transaction(old)

    # consumers

    @needs("groups")
    @rule_of(BUSY, consumer=CONSUMERS, max_records=st.sampled_from([500, 1]))
    def poll(self, consumer: str, max_records: int) -> None:
        """Process records without a commit."""
        self.cluster.poll(consumer, max_records, timeout_ms=500)

    @needs("groups")
    @rule_of(BUSY, consumer=CONSUMERS, timeout_ms=TIMEOUTS_MS)
    def commit(self, consumer: str, timeout_ms: int) -> None:
        """Commit what a consumer has processed."""
        self.cluster.commit(consumer, timeout_ms=timeout_ms)

    @needs("groups")
    @rule_of(BUSY, to=PARTITIONS, consumer=CONSUMERS)
    def send_poll_and_commit(self, to: tuple[str, int], consumer: str) -> None:
        """Send a record, and let a consumer process and commit what it has got."""
        self.cluster.send("idempotent", *to, key="a")
        self.cluster.poll(consumer, timeout_ms=500)
        self.cluster.commit(consumer)

    @needs("groups")
    @rule_of(BUSY, consumer=CONSUMERS)
    def pause_consumer(self, consumer: str) -> None:
        """Freeze a consumer until its next rule, so that its group may remove it."""
        self.cluster.pause_consumer(consumer)

    @needs("groups")
    @rule_of(BUSY, consumer=CONSUMERS)
    def restart_consumer(self, consumer: str) -> None:
        """Kill a consumer, and start it again."""
        self._start_consumer(consumer, 0)

    # topics

    @needs("alter configs")
    @rule_of(BUSY, retention_ms=st.sampled_from([-1, 3_600_000, 1000]))
    def set_retention(self, retention_ms: int) -> None:
        """Let the records of `events` expire, or keep them."""
        self.cluster.configure_topic("events", {"retention.ms": retention_ms, "segment.ms": 100})

    @needs("alter configs")
    @rule_of(BUSY, policy=st.sampled_from(["compact", "delete", "compact,delete"]))
    def set_cleanup_policy(self, policy: str) -> None:
        """Switch the compaction of `events` on or off."""
        self.cluster.configure_topic(
            "events", {"cleanup.policy": policy, "segment.ms": 100, "min.cleanable.dirty.ratio": 0.01}
        )

    @needs("alter configs")
    @rule_of(BUSY, topic=st.sampled_from(["orders", "events"]), replicas=st.integers(1, 3))
    def set_min_insync_replicas(self, topic: str, replicas: int) -> None:
        """Change `min.insync.replicas`."""
        self.cluster.configure_topic(topic, {"min.insync.replicas": min(replicas, len(self.cluster.brokers))})

    @needs("delete topics")
    @rule_of(BUSY, topic=st.just("events"))
    def delete_topic(self, topic: str) -> None:
        """Delete `events`."""
        self._deleted = True
        self.cluster.delete_topic(topic)

    @precondition(lambda self: self._deleted)
    @rule_of(BUSY, topic=st.just("events"))
    def create_topic(self, topic: str) -> None:
        """Create `events` again."""
        self._deleted = False
        self.cluster.create_topic(topic)

    # time and faults

    @rule_of(BUSY, ms=st.sampled_from([1, 20, 1000, 4000, 8000]))
    def wait(self, ms: int) -> None:
        """Let time pass."""
        self.cluster.wait(ms)

    @rule_of(BUSY)
    def heal(self) -> None:
        """End all faults, and wait until the cluster is whole."""
        # Hypothesis pads its first examples with this rule, which is the simplest one. Some have no other, and need no cluster.
        if self._started_cluster is None and type(self) is KafkaMachine:
            return
        if [step.call for step in self.cluster._steps[-1:]] != ["heal"]:  # noqa: SLF001  # not for users
            self.cluster.heal()

    @when(lambda options: options.workload and "heal" not in options.overrides.removed and options.failovers())
    @rule_of(
        BUSY,
        fault=FAILOVERS,
        aim=st.sampled_from((*strategies.AFTER_REQUESTS, ("all", "EndTxn"), ("all", "OffsetCommit"))),
        delay_us=DELAYS,
        for_ms=st.sampled_from([100, 1000, 4000]),
    )
    def fail_over_and_inspect(self, fault: str, aim: tuple[str, str], delay_us: int, for_ms: int) -> None:
        """Inject a fault by role, and read everything before the background clients go on."""
        if "send_poll_and_commit" in self._of_subclass.kept and "groups" not in self._rule_options.lacks:
            # What was acknowledged last is lost first, and the background clients commit only in a later round.
            self.cluster.send("idempotent", "orders", key="a", timeout_ms=100)
            for consumer in ("member-1", "member-2"):
                if self.cluster.poll(consumer, timeout_ms=10).value:
                    self.cluster.commit(consumer, timeout_ms=100)
        if not self.cluster.fault(fault, aim[0], after=aim[1], delay_us=delay_us, timeout_ms=MOMENT_MS).ok:
            self.cluster.fault(fault, aim[0])  # an earlier fault blocks that request
        self.cluster.inspect(for_ms)
        self._end_if_failed()

    @when(lambda options: options.workload and options.failovers())
    @rule_of(
        BUSY,
        faults=st.lists(FAILOVERS, min_size=2, max_size=3),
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

    @precondition(lambda self: self._outlasted_faults < MOST_LASTING_FAULTS)
    @when(RuleOptions.lasting_faults)
    @rule_of(
        BUSY, fault=one_of(RuleOptions.lasting_faults), aim=st.sampled_from(strategies.LASTING_AIMS), delay_us=DELAYS
    )
    def outlast_a_fault(self, fault: str, aim: tuple[str, str], delay_us: int) -> None:
        """With `check_invariants`, let a fault of one broker last, and require that the work goes on without it."""
        self._outlasted_faults += 1
        if self._drawn_workload is not None:
            self.cluster.outlast(fault, aim[0], after=aim[1], delay_us=delay_us)
        else:  # no request would come
            self.cluster.outlast(fault, aim[0].replace("receiver", "leader"))
        self._end_if_failed()

    @when(lambda options: options.workload)
    @rule_of(
        BUSY,
        held=one_of(RuleOptions.held_requests),
        response=st.sampled_from([False, False, True]),
        for_ms=st.sampled_from([2500, 2200, 3000, 500, 6000]),
        inspect=st.booleans(),
    )
    def deliver_late(self, held: tuple[str, str], for_ms: int, *, response: bool, inspect: bool) -> None:
        """Hold a request of the workload or its response, mostly until the sender has repeated it and gone on."""
        self.cluster.hold(*held, response=response, for_ms=for_ms, timeout_ms=MOMENT_MS)
        if inspect and "heal" in self._of_subclass.kept:
            self.cluster.wait(for_ms)
            self.cluster.inspect()
            self._end_if_failed()

    @when(lambda options: options.workload)
    @rule_of(
        BUSY,
        application=one_of(RuleOptions.applications),
        fault=st.sampled_from(CLIENT_FAULTS),
        for_ms=st.sampled_from(FAULT_DURATIONS_MS),
    )
    def disturb_application(self, application: str, fault: str, for_ms: int) -> None:
        """Kill, stop, pause, stall or replace an application of the workload."""
        self.cluster.disturb(application, fault, for_ms)

    @when(lambda options: options.workload and "disturb_application" in options.overrides.kept and options.peers())
    @rule_of(
        BUSY,
        peers=one_of(RuleOptions.peers),
        fault=one_of(lambda options: options.failovers() or [None]),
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

    stop = fault_rule("stop")
    kill = fault_rule("kill")
    power_off = fault_rule("power-off")
    pause = fault_rule("pause")
    isolate = fault_rule("isolate")
    isolate_one_way = fault_rule("isolate-one-way")
    cut_off = fault_rule("cut-off")
    lose_responses = fault_rule("lose-responses")
    slow_down = fault_rule("slow-down")
    fill_disk = fault_rule("fill-disk")
    fail_disk = fault_rule("fail-disk")
    fail_sync = fault_rule("fail-sync")
    clock_ahead = fault_rule("clock-ahead")
    clock_behind = fault_rule("clock-behind")

    # narrow and misbehaving examples

    @when(RuleOptions.faults_of_scenarios)
    @rule_of(
        NARROW,
        fault=one_of(RuleOptions.faults_of_scenarios),
        aim=AIMS,
        delay_us=DELAYS,
        for_ms=st.sampled_from([20, 100, 400, 1000, 4000]),
        operations=OPERATIONS,
    )
    def operate_into_a_fault(
        self, fault: str, aim: tuple[str, str], delay_us: int, for_ms: int, operations: list[str]
    ) -> None:
        """In a narrow example, arm a fault, and run operations that may trigger it."""
        if scenario := self.__running_scenario():
            self.cluster.fault(fault, aim[0], after=aim[1], delay_us=delay_us, for_ms=for_ms, overlap_ms=400)
            scenario.operate_for(for_ms // 4, operations)

    @when(RuleOptions.faults_of_scenarios)
    @rule_of(
        NARROW,
        fault=one_of(RuleOptions.faults_of_scenarios),
        broker=BROKERS,
        for_ms=st.sampled_from([100, 400, 1000, 2000, 4000]),
        operations=OPERATIONS,
    )
    def operate_without_a_broker(self, fault: str, broker: int, for_ms: int, operations: list[str]) -> None:
        """In a narrow example, run operations during a fault, so that its broker has to catch up."""
        if scenario := self.__running_scenario():
            self.cluster.fault(fault, broker, for_ms=for_ms, overlap_ms=400)
            scenario.operate_for(for_ms * 3 // 4, operations)

    @rule_of(
        NARROW,
        held=one_of(RuleOptions.held_requests),
        response=st.booleans(),
        for_ms=st.sampled_from([100, 500, 2500]),
        operations=OPERATIONS,
    )
    def operate_with_a_late_message(
        self, held: tuple[str, str | None], for_ms: int, operations: list[str], *, response: bool
    ) -> None:
        """In a narrow example, run operations while a request or its response is held."""
        if scenario := self.__running_scenario():
            self.cluster.hold(*held, response=response, for_ms=for_ms)
            scenario.operate_for(for_ms // 4, operations)

    @when(RuleOptions.writes_of_coordinators)
    @rule_of(
        NARROW,
        aim=one_of(RuleOptions.writes_of_coordinators),
        for_ms=st.sampled_from([400, 1000, 4000]),
        operations=OPERATIONS,
    )
    def operate_into_a_step_of_a_clock(self, aim: tuple[str, str], for_ms: int, operations: list[str]) -> None:
        """In a narrow example, set the clock of a coordinator back between two of its writes."""
        if scenario := self.__running_scenario():
            self.cluster.fault("clock-step-back", aim[0], after=aim[1], for_ms=for_ms)
            scenario.operate_for(100, operations)

    # quiet examples

    @when(RuleOptions.faults_of_scenarios)
    @rule_of(
        QUIET,
        faults=st.lists(st.tuples(one_of(RuleOptions.faults_of_scenarios), BROKERS | AIMS), min_size=1, max_size=3),
        for_ms=st.sampled_from([8000, 20_000, 40_000]),
        operations=OPERATIONS,
    )
    def outlast_the_timeouts(
        self, faults: list[tuple[str, int | tuple[str, str]]], for_ms: int, operations: list[str]
    ) -> None:
        """In a quiet example, let faults last together, also those of a majority, and then heal the cluster."""
        if scenario := self.__running_scenario():
            scenario.operate(operations)
            for fault, broker in faults:
                role, moment = (broker, None) if isinstance(broker, int) else broker
                self.cluster.fault(fault, role, after=moment, for_ms=for_ms)
            scenario.operate_for(for_ms, operations)
            self.cluster.heal()

    @rule_of(
        QUIET,
        fault=st.sampled_from(["kill", "stop", "stall"]),
        held=st.none() | st.tuples(one_of(RuleOptions.held_requests), st.booleans()),
        spared=st.sampled_from([0, 0, 1]),
        for_ms=st.sampled_from([8000, 20_000, IDLE_MS]),
        operations=OPERATIONS,
    )
    def outlast_the_expiries(
        self,
        fault: str,
        spared: int,
        for_ms: int,
        operations: list[str],
        held: tuple[tuple[str, str | None], bool] | None = None,
    ) -> None:
        """In a quiet example, silence all applications but the last `spared` until their sessions or state expire.

        With `held`, they first start again, and one request or response hangs. So a client is lost half way.
        """
        if scenario := self.__running_scenario():
            silenced = scenario.applications[::-1][spared:]
            if held is not None:
                self.cluster.hold(*held[0], response=held[1], for_ms=8000)
                for application in silenced:
                    self.cluster.disturb(application, "stop", 100)
                self.cluster.wait(REBALANCE_MS)
            scenario.operate(operations)
            for application in silenced:
                self.cluster.disturb(application, fault, for_ms)
            self.cluster.wait(for_ms + REBALANCE_MS)
            scenario.operate(operations)

    # what the rules share

    def _has_violation(self) -> bool:
        cluster = self._started_cluster
        return cluster is not None and cluster._session.has_failed()  # noqa: SLF001  # not for users

    def _end_if_failed(self) -> None:
        __tracebackhide__ = True
        if self._has_violation():
            self.cluster.assert_holds()

    @precondition(_has_violation)
    @invariant()
    def _end_at_a_violation(self) -> None:
        """Later rules would only make the example longer. The last read still runs, and shows the damage."""
        __tracebackhide__ = True
        self._end_if_failed()

    def __part(self, name: str) -> Callable[..., None]:
        """A rule as a part of another one, which must still work if a subclass has set it to None."""
        return getattr(self, name) or partial(getattr(KafkaMachine, name), self)

    def _inject_between_sends(
        self,
        fault: str,
        broker: int | tuple[str, str],
        to: tuple[str, int],
        *,
        for_ms: int,
        delay_us: int,
        overlap_ms: int | None,
    ) -> None:
        if "heal" not in self._of_subclass.kept:  # such a subclass may rely on the duration of its own faults
            overlap_ms = None
        begin = partial(self.cluster.fault, fault, for_ms=for_ms, overlap_ms=overlap_ms)
        self.cluster.send("idempotent", *to, key="a", timeout_ms=1)
        if isinstance(broker, int):
            begin(broker)
        else:
            begin(broker[0], after=broker[1], delay_us=delay_us, timeout_ms=200)
        timeout_ms = 0 if self._deleted and to[0] == "events" else REQUEST_MS
        self.cluster.send("idempotent", *to, key="b", timeout_ms=timeout_ms)
        self._end_if_failed()

    def __running_scenario(self) -> SubsystemScenario | None:
        """None when its time is over. A precondition cannot say that, because Hypothesis always needs a next rule."""
        scenario, now_ms = self._drawn_scenario, self.cluster._session.now_ms()  # noqa: SLF001  # not for users
        # The set-up of the stock clients does not count, or a subclass with its own rules would get fewer faults.
        if scenario is None or now_ms - self._set_up_ms >= LENGTHS_MS[scenario.rules]:
            return None
        return scenario

    # the start of an example

    @cached_property
    def _of_subclass(self) -> Overrides:
        return overrides_of(self, KafkaMachine)

    @property
    def _needs_stock_topics(self) -> bool:
        """The own rules of a subclass run in each kind of example, so each needs what they find in a busy one.

        A subclass without busy examples gets nothing, because its rules may create topics with the same names.
        """
        return self._drawn_scenario is None or (self._of_subclass.has_own_rules and BUSY in self.example_kinds)

    @cached_property
    def _checked_target(self) -> SimulatedKafka | Kafka | ExternalKafka:
        return with_checks(self.target, by_default=True) if isinstance(self.target, SimulatedKafka) else self.target

    @property
    def _rule_options(self) -> RuleOptions:
        return RuleOptions(
            self._checked_target,
            self._of_subclass,
            self._left_out,
            lambda: self._cluster_before_set_up()._session.admin,  # noqa: SLF001  # not for users
            self._drawn_workload,
            self._drawn_scenario,
        )

    def _cluster_before_set_up(self) -> Cluster:
        if self._started_cluster is None:
            self._started_cluster = self._new_cluster()
            shrinks_alone = self._is_searching or not self._of_subclass.has_own_rules
            self._started_cluster._shrinks_alone = shrinks_alone  # noqa: SLF001  # not for users
            if self._left_out:
                self._started_cluster.leave_out(sorted(self._left_out))
        return self._started_cluster

    def _new_cluster(self) -> Cluster:
        target = self._rule_options.target_of_example()
        return Cluster(target, seed=self._seed, fail_on_known_flaws=self.fail_on_known_flaws)

    # Two underscores keep these likely names free for subclasses.

    def __start_workload(self) -> None:
        if self._drawn_scenario is not None:
            self._drawn_scenario.start(self.cluster)
        if (drawn := self._drawn_workload) is None:
            return
        config: dict[str, object] = {"min.insync.replicas": drawn.min_insync_replicas, "segment.ms": 2000}
        if drawn.compacted:
            config |= {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01}
        if drawn.retention_ms != -1:
            policy = "compact,delete" if drawn.compacted else "delete"
            config |= {"cleanup.policy": policy, "retention.ms": drawn.retention_ms}
        if drawn.compacted and self._rule_options.is_simulated:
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
        if not self._rule_options.is_simulated:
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

    @precondition(lambda self: not self._has_stock_clients and not self._rule_options.is_simulated)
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
