"""`Cluster`: brokers and clients that a test steps through, one call after the other.

Each call is a step with arguments that JSON can hold. The steps are all that a replay needs, so it also repeats the rules of a user.
"""

from __future__ import annotations

import inspect
import json
import re
import sys
import warnings
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import wraps
from typing import Any, Concatenate, Final, ParamSpec, Self, cast

from tautolog.common.fault_names import FaultNames
from tautolog.drawing.watching import Watch
from tautolog.testing.fixtures.brokers import Kafka, as_text
from tautolog.testing.stateful import admin, failures
from tautolog.testing.stateful.clients import REQUEST_MS, RecordedConsumer, RecordedProducer, RecordedTransactions
from tautolog.testing.stateful.real.transport import SocketTransport
from tautolog.testing.stateful.results import CallResult, NumberedRecord
from tautolog.testing.stateful.session import LAST_PRODUCER, READER, Session
from tautolog.testing.stateful.simulator import SimulatorTransport
from tautolog.testing.stateful.targets import ExternalKafka, SimulatedKafka
from tautolog.testing.stateful.transport import Transport

P = ParamSpec("P")
STEPS: Final[set[str]] = set()
"""The names of the methods that are steps."""
_NAME: Final = re.compile(r"[A-Za-z0-9][\w.-]{0,99}", re.ASCII)
_LARGEST: Final = 2**31 - 1


class ArgumentError(ValueError):
    """A call of a `Cluster` has a wrong argument. It has had no effect."""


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
        given = signature.bind(cluster, *args, **kwargs).arguments
        try:
            arguments = json.loads(json.dumps({name: value for name, value in given.items() if name != "self"}))
        except TypeError as error:
            raise ArgumentError(f"{method.__name__} takes only texts, numbers, lists and dicts: {error}") from None
        for name, value in arguments.items():
            kind = signature.parameters[name].annotation
            if kind == "int" or (kind == "int | None" and value is not None):
                _require(
                    type(value) is int and 0 <= value <= _LARGEST,
                    f"{name}={value!r}: expected a whole number from 0 on",
                )
        steps.append(failures.TakenStep(method.__name__, arguments, cluster._session.now_ms()))  # noqa: SLF001  # same
        try:
            result: CallResult = cast("Any", method)(cluster, **arguments)
        except ArgumentError:
            steps.pop()
            raise
        steps[-1].returned(result)
        return result

    return recorded


def _require(condition: object, problem: str) -> None:
    __tracebackhide__ = True
    if not condition:
        raise ArgumentError(problem)


def _require_name(kind: str, name: object) -> None:
    __tracebackhide__ = True
    _require(
        isinstance(name, str) and _NAME.fullmatch(name),
        f"{kind}={name!r}: a name has up to 100 letters, digits, '.', '_' and '-', and begins with a letter or a digit",
    )


def _require_among(kind: str, value: object, known: Collection[Any]) -> None:
    __tracebackhide__ = True
    _require(
        value in list(known), f"there is no {kind} {value!r}; this cluster has {', '.join(map(str, known)) or 'none'}"
    )


def _config(config: object) -> dict[str, str]:
    __tracebackhide__ = True
    _require(isinstance(config, dict) and None not in config.values(), f"config={config!r}: expected names and values")
    return as_text(cast("dict[str, object]", config))


class Cluster:
    """Kafka and its clients, for the rules of a stateful test. Use it with `with`, or end it with `assert_holds`.

    A call takes effect at once, and returns a `CallResult` when the client has one, or after `timeout_ms`. Time passes only during
    calls. Clients have names, and they go on with their retries and heartbeats during later calls.

    The cluster compares all that its clients see with a model of Kafka's guarantees, and records a history for the checkers.
    It takes each acknowledgement at its word, so it also reports a loss that `acks=1` or an unsafe config has caused.

    Args:
        target: a `SimulatedKafka` (by default, with three brokers), a running `Kafka` of the fixtures, or an `ExternalKafka`.
        seed: decides all chance in the simulator.

    Attributes:
        brokers: the node ids of the brokers.
        faults: the names of the faults that this target has.

    """

    def __init__(self, target: SimulatedKafka | Kafka | ExternalKafka | None = None, *, seed: int = 0) -> None:
        self._begin(SimulatedKafka() if target is None else target, seed, None)

    def _begin(self, target: SimulatedKafka | Kafka | ExternalKafka, seed: int, watch: Watch | None) -> None:
        _require(type(seed) is int and seed >= 0, f"seed={seed!r}: expected a whole number from 0 on")
        if not isinstance(target, SimulatedKafka | Kafka | ExternalKafka):
            raise TypeError(f"target={target!r}: expected a SimulatedKafka, a Kafka, or ExternalKafka('HOST:PORT')")
        transport: Transport
        transport = (
            SimulatorTransport(target, seed, watch) if isinstance(target, SimulatedKafka) else SocketTransport(target)
        )
        try:
            self._session = Session(transport, seed)
        except BaseException:
            transport.close()
            raise
        self.brokers = tuple(self._session.admin.brokers)
        self.faults = tuple(transport.faults)
        self._simulated = (target, seed) if isinstance(target, SimulatedKafka) else None
        self._steps: list[failures.TakenStep] = []
        self._ended = False
        self._earlier_error = sys.exception()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        __tracebackhide__ = True
        self.assert_holds()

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
        _require_name("topic", topic)
        replicas = min(3, len(self.brokers)) if replicas is None else replicas
        return self._session.create_topic(topic, partitions, replicas, _config({} if config is None else config))

    @_step
    def configure_topic(self, topic: str, config: Mapping[str, object]) -> CallResult:
        """Change configs of a topic, such as `{"retention.ms": 1000}`."""
        _require_among("topic", topic, self._session.partitions)
        return self._session.configure_topic(topic, _config(config))

    @_step
    def delete_topic(self, topic: str) -> CallResult:
        """Delete a topic. `create_topic` can use its name again."""
        _require_among("topic", topic, self._session.partitions)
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
        timeout_ms: int = REQUEST_MS,
    ) -> CallResult:
        """Start a producer. One that has this name is killed first.

        An idempotent producer repeats a send for ten seconds, and another one never. `acks=1` needs `idempotent=False`.
        A producer with a `transactional_id` aborts the open transaction of each earlier one with this id.
        """
        session = self._session
        self._require_free(producer, session.consumers)
        _require(acks in ("all", -1, 1), f"acks={acks!r}: choose 'all' or 1")  # a list has no hash
        _require(acks != 1 or not idempotent, "acks=1 needs idempotent=False")
        if transactional_id is not None:
            _require_name("transactional_id", transactional_id)
            _require(idempotent, "a transactional_id needs idempotent=True")
        if producer in session.producers:
            session.producers[producer].host.kill()
        session.producers[producer] = (
            RecordedProducer(session.around, producer, idempotent=idempotent, acks=1 if acks == 1 else -1)
            if transactional_id is None
            else RecordedTransactions(session.around, producer, transactional_id, session.admin.transaction_version)
        )
        return session.outcome(session.producers[producer].started, timeout_ms)

    @_step
    def send(
        self,
        producer: str,
        topic: str,
        partition: int = 0,
        *,
        key: str | None = None,
        padding: int = 0,
        timeout_ms: int = REQUEST_MS,
    ) -> CallResult:
        """Send a record with the next number, and `padding` more bytes. The value is a `NumberedRecord`.

        With `timeout_ms=0`, the record is still under way during the next call. A transactional producer begins a transaction if it has none.
        """
        _require_among("producer", producer, self._session.producers)
        self._require_partition(topic, partition)
        _require(
            key is None or (type(key) is str and key.isprintable()),
            f"key={key!r}: expected a printable text or None",
        )
        record = NumberedRecord(topic, partition, key, self._session.next_number(), None)
        return self._session.outcome(self._session.producers[producer].send(record, padding), timeout_ms)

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
        _require_name("group", group)
        _require(isinstance(topics, list) and topics, f"topics={topics!r}: expected a list of names")
        for topic in topics:
            _require_among("topic", topic, session.partitions)
        _require_among("protocol", protocol, ("classic", "consumer"))
        if (earlier := session.consumers.get(consumer)) is not None:
            same = (earlier.group, set(earlier.topics)) == (group, set(topics))
            _require(same, f"{consumer} has read other topics or for another group; choose another name")
            earlier.host.kill()
        member = session.consumers[consumer] = RecordedConsumer(session.around, consumer, group, protocol)
        member.subscribe(topics)
        return session.outcome(member.started, timeout_ms)

    @_step
    def poll(self, consumer: str, max_records: int = 500, *, timeout_ms: int = REQUEST_MS) -> CallResult:
        """Wait until records have arrived, and process them. The value is a list of `NumberedRecord`, which is empty after the timeout."""
        return self._session.poll(self._consumer(consumer), max_records, timeout_ms)

    @_step
    def commit(self, consumer: str, *, timeout_ms: int = REQUEST_MS) -> CallResult:
        """Commit the offsets after the polled records. The value has them by `(topic, partition)`."""
        return self._session.outcome(self._consumer(consumer).commit(), timeout_ms)

    @_step
    def pause_consumer(self, consumer: str) -> CallResult:
        """Freeze a consumer until its next `poll` or `commit`, as a long garbage collection does."""
        self._consumer(consumer).host.pause()
        return CallResult("ok")

    @_step
    def committed(self, group: str, topic: str, partition: int = 0, *, timeout_ms: int = REQUEST_MS) -> CallResult:
        """Ask for the offset that a group has committed. The value is None if there is none."""
        _require_name("group", group)
        self._require_partition(topic, partition)
        return self._session.committed(group, (topic, partition), timeout_ms)

    @_step
    def read(self, topic: str, *, timeout_ms: int = 10_000) -> CallResult:
        """Read a whole topic with a new consumer. The value is a list of `NumberedRecord`.

        The status is `unknown` if the consumer has not reached the end, for example because a transaction is open. Before the first
        fault and after `heal`, the model requires all records that clients have seen.
        """
        _require_among("topic", topic, self._session.partitions)
        return self._session.read([topic], timeout_ms)

    # faults and time

    @_step
    def fault(self, fault: str, broker: int, *, for_ms: int | None = None) -> CallResult:
        """Begin one of `faults`. It lasts `for_ms`, or until `heal`. All faults of one broker end together, with the last one.

        Real brokers can start only beside a majority. So the faults of other brokers end, too, if that is necessary.
        """
        fault = FaultNames(self.faults).key(fault) or fault
        _require_among("fault", fault, self.faults)
        _require_among("broker", broker, self.brokers)
        self._session.strike(fault, broker, for_ms)
        return CallResult("ok")

    @_step
    def heal(self) -> CallResult:
        """End all faults, and wait until all brokers agree on the leaders, and all replicas are in sync."""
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
        everything, and each partition must take one more record. A failure leaves its steps, its history and its picture in
        `tautolog-simulation/`. So does an exception of the test that is under way, as in the `teardown` of a state machine.
        """
        __tracebackhide__ = True
        if self._ended:
            return
        error = None if sys.exception() is self._earlier_error else sys.exception()
        if error is not None and not failures.is_failure(error):
            self._close()
            return
        findings = self._finish(
            None if error is None else f"{type(error).__name__}: {error}".splitlines()[0].removesuffix(": ")
        )
        if findings.is_violated:
            raise AssertionError(failures.report(findings))
        if error is not None:
            error.add_note(failures.report(findings))

    def _finish(self, own_failure: str | None) -> failures.Findings:
        try:
            last_read = self._session.finish()
            return failures.Findings(self._session, self._steps, last_read, self._simulated, own_failure)
        finally:
            self._close()

    def _close(self) -> None:
        self._ended = True
        try:
            if self._simulated is None and (left := self._session.clean()):
                warnings.warn(f"these topics and groups of the test were not deleted: {', '.join(left)}", stacklevel=3)
        finally:
            self._session.transport.close()

    # arguments

    def _require_free(self, name: str, others: Collection[str]) -> None:
        _require_name("client", name)
        taken = name in {*others, admin.NAME, READER, LAST_PRODUCER} or name.startswith("broker-")
        _require(not taken, f"the name {name} belongs to another kind of client, or to the cluster itself")

    def _require_partition(self, topic: str, partition: int) -> None:
        _require_among("topic", topic, self._session.partitions)
        count = self._session.partitions[topic]
        _require(partition < count, f"topic {topic} has no partition {partition}: it has {count}, from 0 on")

    def _consumer(self, name: str) -> RecordedConsumer:
        _require_among("consumer", name, self._session.consumers)
        return self._session.consumers[name]

    def _transactional(self, name: str) -> RecordedTransactions:
        _require_among("producer", name, self._session.producers)
        producer = self._session.producers[name]
        _require(isinstance(producer, RecordedTransactions), f"the producer {name} has no transactional_id")
        return cast("RecordedTransactions", producer)
