"""`Cluster`: brokers and clients that a test steps through, one call after the other.

Each call is a step with arguments that JSON can hold. The steps are all that a replay needs, so it also repeats the rules of a user.
"""

from __future__ import annotations

import inspect
import json
import sys
import warnings
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import wraps
from typing import Any, Concatenate, Final, NoReturn, ParamSpec, Self, cast

from tautolog.common.fault_names import FaultNames
from tautolog.drawing.watching import Watch
from tautolog.invariants.model_reports import ModelReport
from tautolog.sim.blame import SimulatorError
from tautolog.sim.choices import Seeded
from tautolog.sim.plan import Plan, PlanError
from tautolog.sim.process import NodeFailed
from tautolog.testing.fixtures.brokers import Kafka
from tautolog.testing.stateful.arguments import (
    ArgumentError,
    SignatureError,
    header_pairs,
    is_text,
    require,
    require_among,
    require_name,
    topic_config,
)
from tautolog.testing.stateful.background import base as background
from tautolog.testing.stateful.background import swarm, workload
from tautolog.testing.stateful.brokers.features import NEEDS, with_dependents
from tautolog.testing.stateful.brokers.placement import Placement
from tautolog.testing.stateful.brokers.real.transport import SocketTransport
from tautolog.testing.stateful.brokers.simulator import SLOW_DISK, SimulatorTransport
from tautolog.testing.stateful.brokers.targets import ExternalKafka, SimulatedKafka, with_checks
from tautolog.testing.stateful.brokers.transport import BROKERS, Part, Transport, WrongStepError
from tautolog.testing.stateful.brokers.unusable import UnusableKafkaError
from tautolog.testing.stateful.checks import inspection, progress
from tautolog.testing.stateful.clients import admin
from tautolog.testing.stateful.clients.base import REQUEST_MS
from tautolog.testing.stateful.clients.consumers import RecordedConsumer
from tautolog.testing.stateful.clients.producers import RecordedProducer, RecordedTransactions
from tautolog.testing.stateful.contents import NUMBER_HEADER, content_of
from tautolog.testing.stateful.examples import under_hypothesis
from tautolog.testing.stateful.faults import aiming
from tautolog.testing.stateful.faults.nemesis import AcceptedLoss
from tautolog.testing.stateful.findings import failures, shrinking
from tautolog.testing.stateful.misbehaving import ALLOWED_CONFIGS
from tautolog.testing.stateful.misbehaving import CLIENTS as MISBEHAVING_CLIENTS
from tautolog.testing.stateful.results import CallResult, NumberedRecord
from tautolog.testing.stateful.session import LAST_PRODUCER, READER, Session

P = ParamSpec("P")
STEPS: Final[set[str]] = set()
"""The names of the methods that are steps."""
LEFT_OUT: Final = "the test has left it out"
_LARGEST: Final = 2**31 - 1
_FAULT_STEPS: Final = ("fault", "outlast", "hold", "disturb")


def _step(method: Callable[Concatenate[Cluster, P], CallResult]) -> Callable[Concatenate[Cluster, P], CallResult]:
    """Record each call of the method, and check its numbers. The method gets its arguments as a replay will read them."""
    signature = inspect.signature(method)
    STEPS.add(method.__name__)

    @wraps(method)
    def recorded(cluster: Cluster, /, *args: P.args, **kwargs: P.kwargs) -> CallResult:
        __tracebackhide__ = True
        steps = cluster._steps  # noqa: SLF001  # a decorator of its methods
        if cluster._ended:  # noqa: SLF001  # same
            raise RuntimeError("this cluster has ended: assert_holds() is its last call")
        try:
            given = signature.bind(cluster, *args, **kwargs).arguments
        except TypeError as error:
            raise SignatureError(f"{method.__name__}: {error}") from None
        try:
            arguments = json.loads(json.dumps({name: value for name, value in given.items() if name != "self"}))
        except TypeError as error:
            raise ArgumentError(f"{method.__name__} takes only texts, numbers, lists and dicts: {error}") from None
        for name, value in arguments.items():
            kind = signature.parameters[name].annotation
            if kind == "int" or (kind == "int | None" and value is not None):
                require(
                    type(value) is int and 0 <= value <= _LARGEST,
                    f"{name}={value!r}: expected a whole number from 0 on",
                )
        steps.append(failures.TakenStep(method.__name__, arguments, cluster._session.now_ms()))  # noqa: SLF001  # same
        try:
            with cluster._ending_at_own_bugs(), cluster._keeping_findings():  # noqa: SLF001  # same
                result: CallResult = cast("Any", method)(cluster, **arguments)
        except ArgumentError:
            steps.pop()
            raise
        except WrongStepError:
            pass  # the report comes outside of this block, so that it does not look like an error in the handler
        else:
            steps[-1].returned(result)
            return result
        return cluster._end_at_a_wrong_step()  # noqa: SLF001  # same

    return recorded


class Cluster:
    """Kafka and its clients, for the rules of a stateful test. Use it with `with`, or end it with `assert_holds`.

    A call takes effect at once, and returns a `CallResult` when the client has one, or after `timeout_ms`. Time passes only during
    calls. Clients have names, and they go on with their retries and heartbeats during later calls.

    The cluster compares all that its clients see with a model of Kafka's guarantees, and records a history for the checkers.
    It takes each acknowledgement at its word, so it also reports a loss that `acks=1` or an unsafe config has caused, unless
    the test accepts that loss.

    Args:
        target: a `SimulatedKafka` (by default, with three brokers), a running `Kafka` of the fixtures, or an `ExternalKafka`.
        seed: decides all chance in the simulator and in the background workload.
        fail_on_known_flaws: whether KAFKA-17754 fails the run. By default it is a warning, because no broker can prevent it.

    Attributes:
        brokers: the node ids of the brokers.
        faults: the names of the faults that this target has.

    """

    _repeated_plan = Plan(0)
    """A run that repeats a plan gets its placement and its timing."""
    _is_traced = False

    def __init__(
        self,
        target: SimulatedKafka | Kafka | ExternalKafka | None = None,
        *,
        seed: int = 0,
        fail_on_known_flaws: bool = False,
    ) -> None:
        __tracebackhide__ = True
        if problem := under_hypothesis.deadline_problem():
            under_hypothesis.warn_without_failing(problem)
        under_hypothesis.stop_tracing()
        self._fail_on_known_flaws = fail_on_known_flaws
        try:
            self._begin(SimulatedKafka() if target is None else target, seed, None)
        except UnusableKafkaError as error:
            raise under_hypothesis.ending_the_search(error) from None
        except (NodeFailed, WrongStepError) as error:
            raise AssertionError(f"a broker has failed before the first step, with seed {seed}: {error}") from error

    def _begin(self, target: SimulatedKafka | Kafka | ExternalKafka, seed: int, watch: Watch | None) -> None:
        require(type(seed) is int and seed >= 0, f"seed={seed!r}: expected a whole number from 0 on")
        if not isinstance(target, SimulatedKafka | Kafka | ExternalKafka):
            raise TypeError(f"target={target!r}: expected a SimulatedKafka, a Kafka, or ExternalKafka('HOST:PORT')")
        if isinstance(target, SimulatedKafka):
            target = with_checks(target, by_default=False)  # a test of its own wants to see what its clients get
        transport: Transport
        placement, settings = Placement(self._repeated_plan.workload.get("placement", {})), None
        if isinstance(target, SimulatedKafka):
            timing = self._repeated_plan.settings.get("timing", 0)
            transport = simulator = SimulatorTransport(target, seed, timing, placement, watch, traced=self._is_traced)
            settings = simulator.known_settings
        else:
            transport = SocketTransport(target)
        try:
            with nullcontext() if transport.is_real else failures.blaming_the_simulator():
                self._session = Session(transport, seed, placement, settings)
        except BaseException:
            transport.close()
            raise
        self._session.admin.lacks |= swarm.unsupported(self._session.admin.offer)
        self.brokers = tuple(self._session.admin.brokers)
        self.faults = tuple(transport.faults)
        self._simulated = (target, seed) if isinstance(target, SimulatedKafka) else None
        self._keeps_topics = isinstance(target, ExternalKafka) and target.keep_topics
        self._steps: list[failures.TakenStep] = []
        self._work: workload.BackgroundWork | None = None
        self._progress: progress.ProgressCheck | None = None
        self._shrinks_alone = False
        """Whether a broken guarantee of a busy cluster ends a test of Hypothesis, which would take minutes to remove no rule."""
        self._ended = self._took_wrong_step = self._is_cut_off = False
        self._model_reports: dict[str, ModelReport] = {}
        self._earlier_error = sys.exception()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        __tracebackhide__ = True
        self.assert_holds()

    @property
    def counts(self) -> dict[str, int]:
        """How many `sends`, `transactions` and `commits` of offsets have succeeded, and how many `faults` were injected."""
        return dict(self._session.around.counts)

    @property
    def features(self) -> dict[str, int]:
        """The features of the workload, and how often the brokers have served each. With 0, a feature was not tested."""
        return {feature.name: feature.uses for feature in (self._work.features if self._work else ())}

    @property
    def model_reports(self) -> dict[str, ModelReport]:
        """After a run with `check_models`: how many steps each model has checked, and why it has not checked others."""
        return dict(self._model_reports)

    @property
    def lacks(self) -> frozenset[str]:
        """The features that the brokers do not offer, such as `transactions`.

        A call that needs one raises a `ConnectionError`. So does a broker that refuses a producer or a consumer, is dead or too slow, or
        sends a malformed response.
        """
        return frozenset(self._session.admin.lacks)

    @property
    def skipped(self) -> dict[str, str]:
        """What this run does not test, because the brokers lack it or refuse it. Each name has its reason, with the broker's error."""
        return self._session.refusals.skipped

    @contextmanager
    def _optional(self, feature: str) -> Iterator[None]:
        """If the brokers refuse the clients that start in this block, the cluster lacks the feature, and has not taken these steps."""
        steps = len(self._steps)
        with self._session.optional(feature):
            yield
        if feature in self._session.admin.lacks:
            del self._steps[steps:]

    @_step
    def leave_out(self, features: Sequence[str]) -> CallResult:
        """Treat these features as ones that the brokers lack, so that `start_workload` does without them."""
        require(isinstance(features, list), f"features={features!r}: expected a list of names")
        for feature in features:
            require_among("feature", feature, [*NEEDS, *swarm.FEATURES])
        for feature in with_dependents(features):
            self._session.admin.lacks.setdefault(feature, LEFT_OUT)
        return CallResult("ok")

    # topics

    @_step
    def create_topic(
        self,
        topic: str,
        partitions: int = 1,
        config: Mapping[str, object] | None = None,
        *,
        replicas: int | None = None,
    ) -> CallResult:
        """Create a topic. By default it has up to three replicas, `min.insync.replicas` is up to 2, and no record expires."""
        require_name("topic", topic)
        configs = topic_config({} if config is None else config)
        return self._session.create_topic(topic, partitions, self._replicas(replicas), configs)

    @_step
    def configure_topic(self, topic: str, config: Mapping[str, object]) -> CallResult:
        """Change configs of a topic, such as `{"retention.ms": 1000}`."""
        require_among("topic", topic, self._session.partitions)
        return self._session.configure_topic(topic, topic_config(config))

    @_step
    def delete_topic(self, topic: str) -> CallResult:
        """Delete a topic. `create_topic` can use its name again."""
        require_among("topic", topic, self._session.partitions)
        return self._session.delete_topic(topic)

    @_step
    def leader(self, topic: str, partition: int = 0) -> CallResult:
        """Ask a broker who leads a partition. The value is a node id. After a fault, the broker may not know the new leader yet."""
        self._require_partition(topic, partition)
        leader = (self._session.leaders([topic]) or {}).get((topic, partition), -1)
        return CallResult("ok", leader) if leader >= 0 else CallResult(error="no leader is known")

    # producers

    @_step
    def start_producer(
        self,
        producer: str,
        *,
        idempotent: bool = True,
        acks: int | str = "all",
        transactional_id: str | None = None,
        library: str = "java",
        transaction_version: int | None = None,
        accept_loss: bool = False,
        timeout_ms: int = REQUEST_MS,
    ) -> CallResult:
        """Start a producer. One that has this name is killed first.

        Only an idempotent producer retries a send, for ten seconds. `acks=1` needs `idempotent=False`. With
        `accept_loss`, a record must survive only after a consumer has got it, which is all that `acks=1` guarantees.

        A producer with a `transactional_id` fences the earlier ones with this id, and aborts their open transaction.
        It retries like its `library`, `java` or `librdkafka`. The `transaction_version` is 1 or 2, by default the
        highest one that the library and the brokers have.
        """
        session = self._session
        self._require_free(producer, session.consumers)
        require(acks in ("all", -1, 1), f"acks={acks!r}: choose 'all' or 1")  # a list has no hash
        require(acks != 1 or not idempotent, "acks=1 needs idempotent=False")
        if transactional_id is None:
            is_default = (library, transaction_version) == ("java", None)
            require(is_default, "library and transaction_version need a transactional_id")
            if idempotent:
                session.admin.require("idempotence")
            acks = 1 if acks == 1 else -1
            started = session.start_producer(producer, idempotent=idempotent, acks=acks, accept_loss=accept_loss)
        else:
            require_name("transactional_id", transactional_id)
            require(idempotent, "a transactional_id needs idempotent=True")
            require(not accept_loss, "a transactional producer cannot accept a loss; see Cluster.accept_loss")
            session.admin.require("transactions")
            version = self._transaction_version(library, transaction_version)
            started = session.start_transactional(producer, transactional_id, library, version)
        return session.outcome(started.started, timeout_ms)

    @_step
    def send(
        self,
        producer: str,
        topic: str,
        partition: int = 0,
        *,
        key: str | None = None,
        value: str | None = None,
        headers: Mapping[str, str | None] | Sequence[tuple[str, str | None]] = (),
        tombstone: bool = False,
        padding: int = 0,
        timeout_ms: int = REQUEST_MS,
    ) -> CallResult:
        """Send a record with the next number. The value of the result is a `NumberedRecord`.

        `key`, `value` and `headers` take text (`str`), and not bytes. A key must be printable.
        The record's value is its number, unless you pass `value` or `tombstone`; then a header has the number.
        `padding` adds bytes. With `timeout_ms=0`, the record is still in flight during the next call. A transactional
        producer begins a transaction if it has none.
        """
        sender = self._producer(producer)
        self._require_partition(topic, partition)
        require(
            key is None or (type(key) is str and key.isprintable()),
            f"key={key!r}: expected a printable text or None",
        )
        require(value is None or is_text(value), f"value={value!r}: expected a text")
        require(not tombstone or (value is None and not padding), "a tombstone has no value and no padding")
        pairs = header_pairs(headers)
        require(NUMBER_HEADER not in dict(pairs), f"the header {NUMBER_HEADER} belongs to the cluster")
        number = self._session.next_number()
        content = content_of(number, key, padding=padding, value=value, headers=pairs, tombstone=tombstone)
        return self._session.outcome(sender.send((topic, partition), content), timeout_ms)

    @_step
    def send_offsets(self, producer: str, consumer: str, *, timeout_ms: int = REQUEST_MS) -> CallResult:
        """Add the offsets after the consumer's polled records to the producer's transaction. The value has them by `(topic, partition)`.

        Until that transaction ends, the consumer takes part in no rebalance, and its calls are refused. After an abort it reads
        these records again. After an unknown outcome it rejoins its group.
        """
        sender, member = self._transactional(producer), self._consumer(consumer)
        self._session.admin.require("offsets in transactions")
        if refusal := _refusal(member, sender):
            return refusal
        if not (polled := member.polled()).offsets:
            return CallResult("refused", error="the consumer has no uncommitted records")
        return self._session.outcome(sender.send_offsets(member, polled), timeout_ms)

    @_step
    def transform(
        self,
        consumer: str,
        producer: str,
        topic: str,
        partition: int = 0,
        *,
        max_records: int = 500,
        timeout_ms: int = REQUEST_MS,
    ) -> CallResult:
        """Poll, send one output for each record to `topic`, and call `send_offsets`. The value has the polled records.

        An output has the key of its input, and the number of that input as its value. The test ends the transaction. If a group
        consumes only in this way, each input below its committed offset must have exactly one output.
        """
        session, sender, member = self._session, self._transactional(producer), self._consumer(consumer)
        self._require_partition(topic, partition)
        session.admin.require("offsets in transactions")
        sent: list[CallResult] = []

        def send(records: list[NumberedRecord]) -> None:
            for record in records:
                sender.send_output(member, record, (topic, partition), session.next_number())
            sent.append(sender.send_offsets(member, member.polled()))

        polled = _refusal(member, sender) or session.poll(member, max_records, timeout_ms, send)
        if sent:
            session.wait(timeout_ms, lambda: sent[0].status != "unknown" and not sender.in_flight)
        return polled

    @_step
    def commit_transaction(self, producer: str, *, timeout_ms: int = REQUEST_MS) -> CallResult:
        """Commit the open transaction. `refused` means that it was aborted, or that there is none."""
        return self._session.outcome(self._transactional(producer).end(commit=True), timeout_ms)

    @_step
    def abort_transaction(self, producer: str, *, timeout_ms: int = REQUEST_MS) -> CallResult:
        """Abort the open transaction."""
        return self._session.outcome(self._transactional(producer).end(commit=False), timeout_ms)

    # consumers

    @_step
    def start_consumer(
        self,
        consumer: str,
        group: str,
        topics: Sequence[str],
        *,
        protocol: str = "classic",
        timeout_ms: int = REQUEST_MS,
    ) -> CallResult:
        """Start a member of a group, and wait for its first assignment. One that has this name is killed first.

        It has `read_committed`, begins at the first offset, and has a session of six seconds. `protocol` is `classic` or `consumer`.
        """
        session = self._session
        self._require_free(consumer, session.producers)
        require_name("group", group)
        require(isinstance(topics, list) and topics, f"topics={topics!r}: expected a list of names")
        for topic in topics:
            require_among("topic", topic, session.partitions)
        require_among("protocol", protocol, ("classic", "consumer"))
        if (earlier := session.consumers.get(consumer)) is not None:
            same = (earlier.group, set(earlier.topics)) == (group, set(topics))
            require(same, f"{consumer} has read other topics or for another group; choose another name")
        session.admin.require("groups" if protocol == "classic" else "consumer protocol")
        return session.outcome(session.start_consumer(consumer, group, topics, protocol).started, timeout_ms)

    @_step
    def assignment(self, consumer: str) -> CallResult:
        """The value is a list of the `(topic, partition)` that the consumer believes it owns."""
        return CallResult("ok", sorted(self._consumer(consumer).owned))

    @_step
    def leave_group(self, consumer: str) -> CallResult:
        """Close a consumer without a commit. Its calls are refused until `start_consumer` starts it again."""
        self._consumer(consumer).close()
        return CallResult("ok")

    @_step
    def poll(self, consumer: str, max_records: int = 500, *, timeout_ms: int = REQUEST_MS) -> CallResult:
        """Wait until records have arrived, and process them. The value is a list of `NumberedRecord`, which is empty after the timeout."""
        member = self._consumer(consumer)
        result = _refusal(member) or self._session.poll(member, max_records, timeout_ms)
        if result.value:
            self._session.model.processing.consumed_without_output(str(member.group))
        return result

    @_step
    def commit(self, consumer: str, *, timeout_ms: int = REQUEST_MS) -> CallResult:
        """Commit the offsets after the polled records. The value has them by `(topic, partition)`."""
        member = self._consumer(consumer)
        self._session.model.processing.consumed_without_output(str(member.group))
        return _refusal(member) or self._session.outcome(member.commit(), timeout_ms)

    @_step
    def pause_consumer(self, consumer: str) -> CallResult:
        """Freeze a consumer until its next `poll` or `commit`, as a long garbage collection does."""
        self._consumer(consumer).host.pause()
        return CallResult("ok")

    @_step
    def committed(self, group: str, topic: str, partition: int = 0, *, timeout_ms: int = REQUEST_MS) -> CallResult:
        """Ask for the offset that a group has committed. The value is None if there is none. An open transaction with that offset blocks it."""
        require_name("group", group)
        self._require_partition(topic, partition)
        return self._session.committed(group, (topic, partition), timeout_ms)

    @_step
    def read(self, topic: str, *, timeout_ms: int = 10_000) -> CallResult:
        """Read a whole topic with a new consumer. The value is a list of `NumberedRecord`.

        The status is `unknown` if the consumer has not reached the end, for example because a transaction is open. Before the first
        fault and after `heal`, the model requires all records that clients have seen.
        """
        require_among("topic", topic, self._session.partitions)
        return self._session.read([topic], timeout_ms)

    # background work

    @_step
    def start_workload(
        self,
        config: Mapping[str, object] | None = None,
        *,
        replicas: int | None = None,
        group_protocol: str = "classic",
        library: str = "java",
        transaction_version: int | None = None,
        every_ms: int = 400,
        late_percent: int = 0,
        churn_percent: int = 0,
        features: Sequence[str] = (),
        seed: int | None = None,
        applications: Sequence[str] | None = None,
        partitions: int = 2,
        rebalance_ms: int | None = None,
        misbehaving: Sequence[str] = (),
    ) -> CallResult:
        """Let seven applications work in the background during all later calls.

        `background-writer` sends, and `background-transactor-1` and `-2` commit and abort transactions.
        `background-reader-1` and `-2` poll and commit. `background-processor-1` and `-2` copy the topic
        `background-input` to `background-output` exactly once. The call leaves out the applications and features that
        the brokers cannot serve, and the configs that a policy refuses.

        Args:
            config: the configs of both topics.
            replicas: their replication factor.
            group_protocol: as `protocol` of `start_consumer`.
            library: as for `start_producer`.
            transaction_version: as for `start_producer`.
            every_ms: the approximate time between two turns of an application.
            late_percent: the share of turns in which `hold` delays a request for some seconds.
            churn_percent: the share of rounds in which `disturb` hits an application.
            features: [further clients and operations](stateful-test.md#features), such as `static members`.
            seed: replaces that of the cluster.
            applications: run only these. Without a processor, there is no output topic.
            partitions: those of the input topic.
            rebalance_ms: the members' rebalance timeout, by default their session timeout.
            misbehaving: in the simulator, [clients](stateful-test.md#misbehaving-clients) that send stale, repeated
                and invalid requests.

        """
        session, configs = self._session, topic_config({} if config is None else config)
        names = [*session.producers, *session.consumers, *session.partitions, *session.groups()]
        is_free = not any(name.startswith(background.PREFIX) for name in names)
        require(is_free, f"a cluster has one workload, and only its names may begin with {background.PREFIX}")
        require_among("group_protocol", group_protocol, ("classic", "consumer"))
        require(churn_percent <= 100, f"churn_percent={churn_percent}: expected at most 100")
        brokers = len(self.brokers)
        require(replicas is None or 1 <= replicas <= brokers, f"replicas={replicas}: expected 1 to {brokers}")
        require(every_ms, "every_ms=0: expected at least 1")
        require(late_percent <= 100, f"late_percent={late_percent}: expected at most 100")
        require(isinstance(features, list | tuple), f"features={features!r}: expected a list of names")
        for feature in features:
            require_among("feature", feature, swarm.FEATURES)
        self._require_misbehaving(misbehaving)
        applications = list(workload.APPLICATIONS) if applications is None else applications
        require(isinstance(applications, list), f"applications={applications!r}: expected a list of names")
        for application in applications:
            require_among("application", application, workload.APPLICATIONS)
        require(
            rebalance_ms is None or rebalance_ms >= 1500, f"rebalance_ms={rebalance_ms}: members need 1500 to rejoin"
        )
        require(partitions, "partitions=0: expected at least 1")
        version = self._transaction_version(library, transaction_version)
        if group_protocol == "consumer" and "groups" not in session.admin.lacks:
            session.admin.require("consumer protocol")
        topics = workload.topics_of(applications, partitions)
        for topic, count in topics.items():
            created = session.create_topic(topic, count, self._replicas(replicas), configs, adapts=True)
            session.require_created(topic, created)
            if not created.ok:  # a test that went on would be idle, and pass for nothing
                session.require(f"the topic {topic} was not created: {created.error}")
                return created
        choices = session.around.choices if seed is None else Seeded(seed)
        offered = [feature for feature in swarm.FEATURES if feature in features and feature not in session.admin.lacks]
        style = background.Style(
            group_protocol,
            library,
            version,
            every_ms,
            late_percent,
            churn_percent,
            choices,
            offered,
            configs,
            applications,
            topics,
            rebalance_ms,
            misbehaving,
        )
        self._work = workload.BackgroundWork(session, style)
        if self._simulated is not None:
            self._work.compact_internal_topics()
        return CallResult("ok")

    @_step
    def take_turn(self, name: str, wait_ms: int = 0) -> CallResult:
        """Let an application or a feature of the workload make its next calls now, and then let `wait_ms` pass."""
        require_among("application or feature", name, [*self._work.applications, *self.features] if self._work else ())
        cast("workload.BackgroundWork", self._work).take_turn(name)
        self._session.wait(wait_ms)
        return CallResult("ok")

    @_step
    def disturb(self, application: str, fault: str, for_ms: int = 0) -> CallResult:
        """Inject a fault into an application of the workload: `kill`, `stop`, `pause`, `stall` or `replace`.

        With `stop`, it aborts and leaves its group. With `stall`, it stops polling but still sends heartbeats, which holds up a rebalance.
        With `replace`, it is paused while a successor starts, and then tries to go on.
        """
        require_among("application", application, self._work.applications if self._work else ())
        require_among("fault of an application", fault, workload.CLIENT_FAULTS)
        cast("workload.BackgroundWork", self._work).disturb(application, fault, for_ms)
        return CallResult("ok")

    @_step
    def inspect(self, after_ms: int = 0) -> CallResult:
        """Suspend the workload, `heal` after `after_ms`, read all topics and committed offsets, and let the workload go on.

        Call it just after a fault, because the next commit would hide a lost one. It leaves out the topics of the test's open transactions.
        """
        return inspection.inspect(self._session, self._work, after_ms)

    # faults and time

    @_step
    def fault(
        self,
        fault: str,
        broker: int | str,
        *,
        for_ms: int | None = None,
        overlap_ms: int | None = None,
        after: str | None = None,
        delay_us: int = 0,
        timeout_ms: int = 0,
    ) -> CallResult:
        """Begin one of `faults`, as in `fault("kill", "coordinator", after="EndTxn", for_ms=2000)`.

        All faults of one broker end together, with the last one. A real broker can start only beside a majority, so
        the faults of other brokers then end, too, if necessary. With a role or `after`, the value has the node ids.

        Args:
            fault: the name of the fault.
            broker: a node id, or `leader`, `follower`, `followers`, `coordinator`, `controller`, `receiver` or `all`.
            for_ms: its duration. By default, it lasts until `heal`.
            overlap_ms: if it leaves no healthy majority, other brokers' faults with a `for_ms` end within this time.
            after: the request that triggers it, or an [event](faults.md#events) of the simulator.
            delay_us: in the simulator, the time between that trigger and the fault.
            timeout_ms: how long the call waits for the trigger.

        """
        session, fault = self._session, self._fault_name(fault)
        require_among("broker", broker, self.brokers if type(broker) is int else aiming.ROLES)
        require(not delay_us or self._simulated, "only the simulator can delay a fault by microseconds")
        if after is not None:
            if not (self._simulated and str(after) in aiming.SIMULATED_MOMENTS):
                require_among("moment", after, aiming.OF_CLIENTS)
            moment = session.nemesis.aim(fault, aiming.Aim(broker, after, delay_us), for_ms, overlap_ms)
            return self._await(moment, timeout_ms)
        require(
            broker != "receiver" and not delay_us and not timeout_ms, "receiver, delay_us and timeout_ms need after"
        )
        if isinstance(broker, str):
            return session.outcome(
                session.nemesis.aim(fault, aiming.Aim(broker, None, 0), for_ms, overlap_ms), REQUEST_MS
            )
        session.nemesis.inject(fault, [broker], for_ms, overlap_ms)
        return CallResult("ok")

    @_step
    def outlast(self, fault: str, broker: int | str, *, after: str | None = None, delay_us: int = 0) -> CallResult:
        """Check that work goes on while one broker has a lasting fault. It needs `check_invariants`.

        After `kill`, `stop`, `power-off`, `pause`, `isolate`, `isolate-one-way` or `fill-disk`, sends, transactions,
        commits and reads must each succeed within 32 s, or later if the brokers have longer timeouts. An isolated
        broker is cut off from the clients, too. With `disk-slow`, each sync takes a second, and a send that needs no
        such sync may take half a second.

        The call heals the cluster before and afterwards. The names of its own topics, clients and group begin with
        `progress-`. The other arguments and the value are as for `fault`.
        """
        session, fault = self._session, FaultNames(progress.FAULTS).key(fault) or fault
        require(
            self._simulated and self._simulated[0].check_invariants,
            "outlast needs SimulatedKafka(check_invariants=True)",
        )
        require_among("lasting fault", fault, progress.FAULTS)
        roles = [role for role in aiming.ROLES if role not in {"all", "followers"}]
        require_among("broker", broker, self.brokers if type(broker) is int else roles)
        require_among("moment", after, [None, *sorted(aiming.SIMULATED_MOMENTS)])
        require(after or (broker != "receiver" and not delay_us), "receiver and delay_us need after")
        require(
            fault == SLOW_DISK or len(self.brokers) >= 3,
            f"{fault} needs three brokers, so that the others are a majority",
        )
        self._progress = self._progress or progress.ProgressCheck(
            session, cast("SimulatorTransport", session.transport)
        )
        aim = aiming.Aim(broker, after, delay_us)
        return self._progress.outlast(
            fault, lambda: self._await(session.nemesis.aim(fault, aim, None, None), REQUEST_MS)
        )

    @_step
    def hold(
        self,
        request: str,
        client: str | None = None,
        *,
        response: bool = False,
        for_ms: int | None = None,
        after_ms: int = 0,
        timeout_ms: int = 0,
    ) -> CallResult:
        """Hold the next such request of a client, for example `EndTxn`, or its `response`. It arrives after `for_ms`, `release` or `heal`.

        It arrives on its old connection, even if the client has repeated it on a new one after two seconds. The call waits up to
        `timeout_ms` for the request, and the value is its sender. In the simulator, the client `@brokers` means any broker.
        With `after_ms`, the call returns at once, and the hold begins that much later.
        """
        session, between_brokers = self._session, client == BROKERS and self._simulated
        require_among("request", request, aiming.REQUESTS if between_brokers else aiming.OF_CLIENTS)
        if client is not None and not between_brokers:
            require_among("client", client, [*session.producers, *session.consumers])
        require(not after_ms or not timeout_ms, "with after_ms, the call does not wait for timeout_ms")
        part: Part = "response" if response else "request"

        def begin() -> CallResult:
            application = self._work.applications.get(client or "") if self._work else None
            name = client if application is None else application.name  # it has another one after `replace`
            return session.nemesis.hold(aiming.REQUESTS[request], part, name, for_ms)

        if after_ms:
            session.clock.after(after_ms, cast("Callable[[], None]", begin))  # nobody waits for its result
            return CallResult("ok")
        return self._await(begin(), timeout_ms)

    def _await(self, moment: CallResult, timeout_ms: int) -> CallResult:
        if self._work is None:
            return self._session.outcome(moment, timeout_ms)
        self._work.bring_about(moment, timeout_ms)
        return moment

    @_step
    def release(self) -> CallResult:
        """Deliver the held messages, and disarm the holds and the faults whose moment has not come."""
        self._session.nemesis.release()
        return CallResult("ok")

    @_step
    def accept_loss(self, topics: Sequence[str] | None = None, *, faults: Sequence[str] | None = None) -> CallResult:
        """Accept that these faults cost records and committed offsets of these topics, as with an unclean election. None means all.

        A record that is sent after `heal` must survive until the next such fault. With `fsync="interval"`, a `power-off` must still leave
        each transaction whole or absent, and no committed offset beyond the end of its partition.
        """
        for kind, names in (("topics", topics), ("faults", faults)):
            require(names is None or isinstance(names, list), f"{kind}={names!r}: expected a list of names")
        for topic in topics or ():
            require_among("topic", topic, self._session.partitions)
        accepted = AcceptedLoss(topics, faults and [self._fault_name(fault) for fault in faults])
        self._session.nemesis.accepted_losses.append(accepted)
        self._session.nemesis.excuse_losses()
        return CallResult("ok")

    @_step
    def heal(self) -> CallResult:
        """End all faults, and wait until all brokers agree on the leaders, and all replicas are in sync. Otherwise the run fails."""
        return self._session.heal()

    @_step
    def wait(self, ms: int) -> CallResult:
        """Let time pass."""
        self._session.wait(ms)
        return CallResult("ok")

    # the end

    def assert_holds(self) -> None:
        """End the run, and raise `AssertionError` if the model or the checkers find a broken guarantee.

        First the faults end and open transactions are aborted. Then each group must process all records, a new consumer reads
        everything, each kind of work must succeed once more, and the followers are read, too. A failure leaves its steps, its history and
        its picture in `tautolog-simulation/`. So does an exception that the test is raising, as in the `teardown` of a state machine.
        A bug of the simulator or of a check ends the run at once, with an exception that is no `AssertionError`.
        A run with a fault gets these checks even if Hypothesis cuts its example off, but not after a failed `assume`.
        """
        __tracebackhide__ = True
        if self._ended:
            return
        error = None if sys.exception() is self._earlier_error else sys.exception()
        if error is None or failures.is_failure(error):
            self._run_final_checks(error)
        elif under_hypothesis.may_hide_a_failure(error) and self._has_had_a_fault():
            self._is_cut_off = True
            try:
                self._run_final_checks(None)
            except SimulatorError as bug:
                raise under_hypothesis.ending_the_search(bug) from bug.__cause__
        else:
            self._close()

    def _has_had_a_fault(self) -> bool:
        return self._session.has_failed() or any(step.call in _FAULT_STEPS for step in self._steps)

    def _run_final_checks(self, error: BaseException | None) -> None:
        """`error` is the failure that the test itself is raising."""
        __tracebackhide__ = True
        if isinstance(error, UnusableKafkaError):
            self._session.unusable = error
        try:
            findings = self._finish(
                None if error is None else f"{type(error).__name__}: {error}".splitlines()[0].removesuffix(": ")
            )
        except UnusableKafkaError as unusable:
            diagnosis = under_hypothesis.ending_the_search(unusable)
            diagnosis.add_note("\n".join(["steps:", *map(str, self._steps)]))  # they may have crashed the broker
            raise diagnosis from None
        under_hypothesis.record_statistics(self.counts, findings.known_flaw, findings.model_reports)
        if findings.is_violated:
            raise self._failure(findings)
        if error is not None:
            under_hypothesis.note_failure()
            error.add_note(self._report(findings))
            if self._is_mistake_in_a_call(error) and under_hypothesis.will_run_again():
                raise under_hypothesis.ending_the_search(cast("Exception", error)) from error
        elif findings.known_flaw is not None:
            under_hypothesis.warn_of_known_flaw(findings.known_flaw)

    def _is_mistake_in_a_call(self, error: BaseException) -> bool:
        """Its message and its line explain it. Hypothesis would shrink it for minutes, and explain nothing more."""
        is_unknown_call = isinstance(error, AttributeError) and error.obj is self
        return is_unknown_call or isinstance(error, ArgumentError | SignatureError)

    @contextmanager
    def _ending_at_own_bugs(self) -> Iterator[None]:
        """A bug of the simulator or of a check ends the run without a verdict, because it could cause any finding."""
        __tracebackhide__ = True
        try:
            with nullcontext() if self._simulated is None else failures.blaming_the_simulator():
                yield
        except SimulatorError as bug:
            with suppress(Exception):  # the same bug may keep the steps from being saved
                self._tell_steps(bug)
            self._close()
            raise

    @contextmanager
    def _keeping_findings(self) -> Iterator[None]:
        """After a broken guarantee, an unexpected exception ends the run as a wrong step does, with that finding.

        The clients and the checks rely on the guarantees, so a wrong response can make them raise.
        """
        __tracebackhide__ = True
        session = self._session
        if not isinstance(session.transport, SimulatorTransport):
            yield
            return
        try:
            with failures.blaming_the_simulator():
                yield
        except SimulatorError as error:
            if session.transport.failures or session.model.blame().of_brokers:
                raise WrongStepError from error
            raise

    def _tell_steps(self, bug: SimulatorError) -> None:
        bug.add_note("\n".join(["steps:", *map(str, self._steps)]))
        findings = failures.Findings(self._session, self._steps, None, self._simulated, None, fail_on_known_flaws=False)
        bug.add_note(failures.save_steps(findings))

    def _end_at_a_wrong_step(self) -> NoReturn:
        __tracebackhide__ = True
        self._took_wrong_step = True
        raise self._failure(self._finish(None))

    def _failure(self, findings: failures.Findings) -> AssertionError:
        under_hypothesis.note_failure()
        failure = AssertionError(self._report(findings))
        return under_hypothesis.ending_the_search(failure) if self._ends_the_search(findings) else failure

    def _ends_the_search(self, findings: failures.Findings) -> bool:
        if self._is_cut_off:  # Hypothesis would ignore an ordinary failure
            return True
        is_busy = self._simulated is not None and self._work is not None
        return findings.is_violated and is_busy and self._shrinks_alone and under_hypothesis.will_run_again()

    def _report(self, findings: failures.Findings) -> str:
        runs_again = under_hypothesis.will_run_again() and not self._ends_the_search(findings)
        if (simulated := self._simulated) is None or runs_again:
            return failures.report(findings, None)
        if findings.is_violated and (self._work is not None or self._is_cut_off) and under_hypothesis.shrinks():
            findings = shrinking.fewer_steps(findings, lambda plan: Replay(simulated[0], plan, None).run())
        return failures.report(findings, lambda watch: Replay(simulated[0], findings.plan, watch).run())

    def _finish(self, own_failure: str | None) -> failures.Findings:
        has_failed = own_failure is not None
        transport = self._session.transport
        try:
            with self._ending_at_own_bugs():
                findings = failures.Findings(
                    self._session,
                    self._steps,
                    self._last_read(),
                    self._simulated,
                    own_failure,
                    fail_on_known_flaws=self._fail_on_known_flaws,
                    models=transport.models if isinstance(transport, SimulatorTransport) else None,
                )
            self._model_reports = findings.model_reports
            has_failed |= findings.is_violated
            return findings
        finally:
            self._close(keep=has_failed and self._keeps_topics)

    def _last_read(self) -> CallResult | None:
        if not self._took_wrong_step:
            with suppress(WrongStepError), self._keeping_findings():
                return inspection.finish(self._session, self._work)
        return None

    def _close(self, *, keep: bool = False) -> None:
        self._ended = True
        if self._work is not None:
            self._work.stop()
        try:
            left = self._session.clean(keep=keep) if self._simulated is None else []
            if refused := self._session.refusals.summary:
                under_hypothesis.warn_without_failing(
                    f"this Kafka refuses a part of the test, which is left out:{refused}"
                )
            if left:
                self._warn_of_left(left, keep=keep)
        finally:
            self._session.transport.close()

    def _warn_of_left(self, left: Sequence[str], *, keep: bool) -> None:
        problem = f"these topics and groups of the test {'are kept' if keep else 'were not deleted'}: {', '.join(left)}"
        if sys.exception() is None and not keep:
            warnings.warn(problem, stacklevel=4)
        else:
            under_hypothesis.warn_without_failing(problem)

    # arguments

    def _require_free(self, name: str, others: Collection[str]) -> None:
        require_name("client", name)
        taken = name in {*others, admin.NAME, READER, LAST_PRODUCER} or name.startswith("broker-")
        require(
            not taken and not self._is_of_workload(name),
            f"the name {name} belongs to another kind of client, or to the cluster itself",
        )

    def _require_misbehaving(self, clients: Sequence[str]) -> None:
        require(isinstance(clients, list | tuple), f"misbehaving={clients!r}: expected a list of names")
        for client in clients:
            require_among("misbehaving client", client, MISBEHAVING_CLIENTS)
        require(not clients or self._simulated, "only the simulator has misbehaving clients")
        if clients and self._simulated:
            target = self._simulated[0]
            require(target.fsync == "always", "misbehaving clients accept no loss, so they need fsync='always'")
            own = ", ".join(sorted(target.config.keys() - ALLOWED_CONFIGS))
            require(not own, f"misbehaving clients expect the errors of known settings, so do not set {own}")

    def _require_partition(self, topic: str, partition: int) -> None:
        require_among("topic", topic, self._session.partitions)
        count = self._session.partitions[topic]
        require(partition < count, f"topic {topic} has no partition {partition}: it has {count}, from 0 on")

    def _replicas(self, replicas: int | None) -> int:
        return min(3, len(self.brokers)) if replicas is None else replicas

    def _fault_name(self, fault: str) -> str:
        fault = FaultNames(self.faults).key(fault) or fault
        require_among("fault", fault, self.faults)
        return fault

    def _transaction_version(self, library: str, version: int | None) -> int:
        require_among("library", library, ("java", "librdkafka"))
        highest = 1 if library == "librdkafka" else self._session.admin.transaction_version
        require(
            version in {None, 1, highest}, f"transaction_version={version}: with {library}, the highest is {highest}"
        )
        return version or highest

    def _is_of_workload(self, name: str) -> bool:
        return self._work is not None and name.startswith(background.PREFIX)

    def _consumer(self, name: str) -> RecordedConsumer:
        require_among("consumer", name, [own for own in self._session.consumers if not self._is_of_workload(own)])
        return self._session.consumers[name]

    def _producer(self, name: str) -> RecordedProducer:
        require_among("producer", name, [own for own in self._session.producers if not self._is_of_workload(own)])
        return self._session.producers[name]

    def _transactional(self, name: str) -> RecordedTransactions:
        producer = self._producer(name)
        require(isinstance(producer, RecordedTransactions), f"the producer {name} has no transactional_id")
        return cast("RecordedTransactions", producer)


def _refusal(member: RecordedConsumer, producer: RecordedTransactions | None = None) -> CallResult | None:
    """The result of a call that an application could not make now."""
    if member.has_left:
        return CallResult("refused", [], "the consumer has left its group")
    if member.in_transaction or (producer is not None and producer.is_ending):
        return CallResult("refused", [], "the last transaction has not ended yet")
    return None


class Replay(Cluster):
    """Takes the steps of a plan again in the simulator."""

    def __init__(self, target: SimulatedKafka, plan: Plan, watch: Watch | None, *, traced: bool = False) -> None:
        self._is_traced = traced
        self._repeated_plan, self._fail_on_known_flaws = plan, bool(plan.workload.get("fail_on_known_flaws"))
        self._begin(target, plan.seed, watch)
        if watch is not None:
            watch.clients = self._session.history.clients

    def _end_at_a_wrong_step(self) -> NoReturn:
        self._took_wrong_step = True
        raise WrongStepError

    def _tell_steps(self, bug: SimulatorError) -> None:
        """The steps have a file already."""

    def run(self) -> failures.Findings:
        """Raises `PlanError` if a step has a wrong argument."""
        for number, step in enumerate(self._repeated_plan.workload["steps"], 1):
            try:
                getattr(self, step["call"])(**step["arguments"])
            except ArgumentError as error:
                self._close()
                raise PlanError(f"has a wrong step {number}: {error}") from error
            except WrongStepError:
                return self._finish(None)
        failure = self._repeated_plan.workload.get("failure")
        return self._finish(None if failure is None else str(failure))
