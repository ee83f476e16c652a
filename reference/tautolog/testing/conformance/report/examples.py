"""Runs one example of the stock `KafkaMachine` without some features, and sums it up in an `Example`.

An *example* is Hypothesis's word for one generated sequence of client calls and faults. `test-broker` runs many, also
in other processes, and needs from each only plain values that it can send, and that `rows.py` can add up. An example
ends at its first finding, so one bug could hide all others. Suppose that an earlier example has lost a record, and that
`suspects.py` blames the transactions. The next one then runs without them:

    run_example(PlannedExample(SimulatedKafka(brokers=1), seed=1, left_out={"transactions": "lost-record"}))

It returns an `Example` like this one, whose numbers change with the machine's rules:

    counts     {"sends": 208, "transactions": 0, "commits": 6, "faults": 48}
    work       {("lost-record", "records read again"): 94, ("two-owners", "handovers"): 19, …}
    used       {"groups", "idempotence", "broker faults", …}
    skipped    {"transactions": "left out after lost-record", "offsets in transactions": "left out after lost-record"}
    failure    None

* `counts` has the successful operations and the injected faults, including those of client applications.
* `work` counts, for each guarantee, the occasions on which it could have been broken. The report says "holds" only for
  a guarantee with some work. A *handover* moves a partition from one member of a group to another, and an example
  without one proves nothing about `two-owners`.
* `used` has the features that the example has reached. It broke no guarantee, so `suspects.py` clears them.
* `skipped` gives the report its reason for "not tested". Offsets in transactions need transactions, so both are there.

An example can end in two other ways. If it breaks a guarantee, `failure` has the cause and the content of its files,
and `work` leaves out each broken guarantee. If it cannot go on, as with a dead broker, it has only a `problem` and no
verdict (`without_verdict`). The *fixed tests*, which are the scripted ones in `conformance.fixed`, return an `Example`
too, so that one report adds up both kinds.
"""

from __future__ import annotations

import re
import time
import warnings
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from math import inf
from typing import Any, Final, cast

import attrs
from hypothesis.stateful import invariant

from tautolog.sim.plan import Plan
from tautolog.testing.conformance.fixed.definition import FixedTest
from tautolog.testing.conformance.fixed.probe import NAME as PROBE
from tautolog.testing.conformance.report.trial import Target, TrialCluster
from tautolog.testing.stateful.brokers.features import with_dependents
from tautolog.testing.stateful.brokers.real.transcript import Transcript
from tautolog.testing.stateful.brokers.real.transport import SocketTransport
from tautolog.testing.stateful.brokers.targets import SimulatedKafka
from tautolog.testing.stateful.brokers.unusable import SECURITY_HINT, DeadBrokerError, UnusableKafkaError
from tautolog.testing.stateful.clients.producers import RecordedTransactions
from tautolog.testing.stateful.cluster import LEFT_OUT, Cluster, Replay
from tautolog.testing.stateful.examples import search
from tautolog.testing.stateful.examples.scenarios import BUSY, KINDS
from tautolog.testing.stateful.examples.strategies import Workload
from tautolog.testing.stateful.findings import failures
from tautolog.testing.stateful.machine import KafkaMachine
from tautolog.testing.stateful.model.late_requests import FLAW_NAME
from tautolog_checkers.guarantees import guarantee_of
from tautolog_checkers.verdict import Anomaly

STEPS: Final = 40
_RULES: Final = {
    "broker faults": [name for name, rule in vars(KafkaMachine).items() if hasattr(rule, "fault")],
    "late requests": ["deliver_late"],
    "topic changes": ["set_retention", "set_cleanup_policy", "set_min_insync_replicas", "delete_topic"],
    "compaction": ["set_cleanup_policy"],
}
"""The features that each broker has, with the rules of the machine that are removed to leave them out."""


@attrs.frozen
class Failure:
    """A finding, and the `files` that show it, by their suffixes. The report begins with the `head`."""

    kind: str
    finding: str
    files: Mapping[str, bytes]
    head: str = ""


@attrs.frozen
class Example:
    """What an example has tested and found. `work` is by guarantee and unit, and `skipped` has the reason for each missing feature.

    `also_broken` has the kind and the text of each further finding. They may be consequences of its failure, or other bugs.
    `deviations` are malformed responses that did not end the example, because consumers ignore such mistakes.
    The result of a fixed test has its name in `test`.
    """

    counts: Mapping[str, int]
    work: Counter[tuple[str, str]]
    used: frozenset[str]
    skipped: Mapping[str, str]
    failure: Failure | None = None
    also_broken: Sequence[tuple[str, str]] = ()
    deviations: Sequence[Failure] = ()
    test: str | None = None
    not_tested: str = ""
    """What the brokers lack or refuse, so that the fixed test has not run."""
    is_by_chance: bool = False
    """Whether that reason says nothing about the broker, because a compaction was late or the run had ended."""
    is_in_shared_step: bool = False
    """Whether the failure has stopped a step that most fixed tests have, such as the creation of a topic."""
    is_in_last_read: bool = False
    """Whether the fixed test has passed its own checks, so that a failure comes from the final read of all records."""
    advertised: Mapping[int, tuple[int, int]] = attrs.field(factory=dict)
    exercised: frozenset[tuple[int, int]] = frozenset()
    """The API keys and versions of its requests to real brokers."""
    problem: str = ""
    """Why it has no verdict."""
    is_fatal: bool = False
    """Whether that problem is a dead broker."""
    last_steps: Mapping[str, bytes] = attrs.field(factory=dict)
    """On real brokers, the files with its steps, in case that they have killed a broker."""


@attrs.frozen
class PlannedExample:
    """An example to run. `left_out` maps each feature to avoid to the kind of failure that it may have caused."""

    target: Target
    seed: int
    left_out: Mapping[str, str] = attrs.field(factory=dict)


class _Ended(Exception):  # noqa: N818  # not an error
    """The example needs no more rules."""


class _Machine(KafkaMachine):
    def __init__(self, task: PlannedExample, end: float, on_turn: Callable[[], None] | None) -> None:
        super().__init__(task.target)
        self._task, self._end, self._on_turn = task, end, on_turn
        self._left_out = frozenset(with_dependents(task.left_out.keys() - _RULES.keys()))
        self.background_workload = Workload(compacted=False if "compaction" in task.left_out else None)

    def _new_cluster(self) -> Cluster:
        return TrialCluster(cast("Target", self._rule_options.target_of_example()), self._seed, self._on_turn)

    @invariant()
    def _end_in_time(self) -> None:
        if self._has_stock_clients and time.time() >= self._end:
            self.cluster.assert_holds()
            raise _Ended


@cache
def _without(rules: frozenset[str], kinds: tuple[str, ...]) -> type[Any]:
    return type("Machine", (_Machine,), {**dict.fromkeys(rules), "example_kinds": kinds})


def run_example(task: PlannedExample, end: float = inf, on_turn: Callable[[], None] | None = None) -> Example:
    """Run rules until the first finding, or until `time.time()` is `end`, and check the run."""
    # Only the kind `BUSY` of `scenarios.py` can leave features out.
    kinds = KINDS if isinstance(task.target, SimulatedKafka) and not task.left_out else (BUSY,)
    machine = _without(frozenset(rule for feature in task.left_out for rule in _RULES.get(feature, ())), kinds)
    ended: list[Any] = []
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "this Kafka (lacks|refuses)")  # the rows say it
        error = search.one_example(machine, [task, end, on_turn], STEPS, task.seed, ended.append)
    trial = ended[-1]._started_cluster  # noqa: SLF001  # a part of the machine
    findings = None if trial is None else trial.findings
    if findings is None or not (findings.is_violated or error is None or isinstance(error, _Ended)):
        assert error is not None
        if isinstance(error, AssertionError) and findings is not None:  # the set-up has failed, but the end has not
            error = UnusableKafkaError(str(error))
        if isinstance(error, UnusableKafkaError):
            return with_versions(without_verdict(trial, error), trial)
        raise error
    target = ended[-1]._rule_options.target_of_example()  # noqa: SLF001  # same
    return with_versions(summed_up(task, target, trial, findings), trial)


def with_versions(example: Example, trial: TrialCluster | None) -> Example:
    """Add the versions that real brokers have advertised, and those that the run has sent."""
    if trial is None or not isinstance(transport := trial.session.transport, SocketTransport):
        return example
    advertised = trial.session.admin.offer.advertised
    return attrs.evolve(example, advertised=advertised, exercised=frozenset(transport.exercised))


def without_verdict(trial: TrialCluster | None, error: UnusableKafkaError, test: FixedTest | None = None) -> Example:
    """The result of a run that could not go on, or without a `trial` could not begin."""
    problem = str(error).removesuffix(SECURITY_HINT)  # the command has reached the brokers with these settings
    example = Example({}, Counter(), frozenset(), {}, problem=problem, is_fatal=isinstance(error, DeadBrokerError))
    if trial is None:
        return example
    findings = trial.steps_so_far()
    return attrs.evolve(example, deviations=_deviations(trial, findings, test), last_steps=_last_steps(findings, test))


def summed_up(
    task: PlannedExample,
    target: Target,
    trial: TrialCluster,
    findings: failures.Findings,
    test: FixedTest | None = None,
) -> Example:
    """The result of a run that has ended."""
    session, kind = findings.session, findings.kind
    work = session.model.violations.work.copy()
    work["history-anomaly", "operations"] = findings.of_checkers.operations
    unit = "examples" if test is None else "fixed tests"
    work["wrong-response", unit] = 1
    work["broker-failed", "examples"] = isinstance(task.target, SimulatedKafka)
    work["unconverged", unit] = kind in {None, FLAW_NAME} and not trial.ends_early
    found = findings.broken_guarantees
    broken = dict(found)
    # The cause is the first finding of the model, or else the checkers' own wording for their findings of its kind.
    later = found[1:] if session.model.blame().of_brokers else [entry for entry in found if entry[0] != kind]
    skipped = dict(trial.skipped)
    for feature, suspected in task.left_out.items():
        offered = [name for name in with_dependents([feature]) if skipped.get(name, LEFT_OUT) == LEFT_OUT]
        skipped |= dict.fromkeys(offered, f"left out after {suspected}")
    return Example(
        trial.counts,
        Counter({key: count for key, count in (+work).items() if key[0] not in broken}),
        _used(trial, findings),
        skipped,
        None if kind is None else failure_of(findings, target, test),
        later,
        _deviations(trial, findings, test),
        last_steps=_last_steps(findings, test),
    )


def _deviations(trial: TrialCluster, findings: failures.Findings, test: FixedTest | None) -> list[Failure]:
    first = {wording(violation.text): violation for violation in reversed(trial.deviations)}
    return [failure_of(findings.about(violation), None, test) for violation in first.values()]


def wording(finding: str) -> str:
    """What the findings of one bug have in common."""
    text = finding.partition("; ")[0]  # the rest says who has seen it
    return re.sub(r"[0-9a-f]{12}-|\d+", "", text)  # a broker's message can have the random part of a name


def _transcript(findings: failures.Findings) -> Transcript | None:
    transport = findings.session.transport
    return transport.transcript if isinstance(transport, SocketTransport) else None


def _course(findings: failures.Findings, plan: Plan, test: FixedTest | None) -> dict[str, bytes]:
    lines = failures.course(findings)
    if test is not None and (transcript := _transcript(findings)) is not None:
        plan = attrs.evolve(plan, settings={**plan.settings, "test": test.name})
        lines = [f"requests of the test {test.name}:", *transcript.of_client(PROBE), *lines]
    return {"json": plan.text().encode(), "txt": "\n".join([*lines, ""]).encode()}


def _last_steps(findings: failures.Findings, test: FixedTest | None) -> dict[str, bytes]:
    if not findings.session.transport.is_real:
        return {}
    settings = {name: value for name, value in findings.plan.settings.items() if name != "finding"}
    workload = {name: value for name, value in findings.plan.workload.items() if name not in {"failure", "excerpt"}}
    return _course(findings, attrs.evolve(findings.plan, settings=settings, workload=workload), test)


def _evidence(findings: failures.Findings, cause: Anomaly) -> list[str]:
    if (transcript := _transcript(findings)) is None:
        return []
    named = map(findings.session.model.records.find, cause.records)
    if (sent := next(filter(None, named), None)) is None:
        return transcript.evidence(cause.text, findings.sighting, None, None)
    return transcript.evidence(cause.text, findings.sighting, sent.place, sent.offset)


def failure_of(findings: failures.Findings, target: Target | None, test: FixedTest | None = None) -> Failure:
    """Return the finding that made a run fail, with the files that show it."""
    assert findings.cause is not None
    assert findings.kind is not None
    if isinstance(target, SimulatedKafka):
        files = failures.files(findings, lambda watch: Replay(target, findings.plan, watch).run())
    else:
        files = failures.files(findings, None)
    finding = f"{findings.cause.name}: {findings.cause.text}"
    guarantee = guarantee_of(findings.cause)
    expected = [f"expected: {guarantee}"] if test is None else [f"test: {test.name}", f"expected: {test.expected}"]
    head = [*expected, f"found: {finding}", *_evidence(findings, findings.cause)]
    return Failure(findings.kind, finding, files | _course(findings, findings.plan, test), "\n".join(head))


def _used(trial: TrialCluster, findings: failures.Findings) -> frozenset[str]:
    """The features that the example has reached, among those that another one can leave out."""
    session, calls = findings.session, {step["call"] for step in findings.plan.workload["steps"]}
    transactional = [producer for producer in session.producers.values() if isinstance(producer, RecordedTransactions)]
    used = {
        "idempotence": "idempotence" not in trial.lacks,
        "transactions": transactional,
        "groups": session.consumers,
        "consumer protocol": any(consumer.protocol == "consumer" for consumer in session.consumers.values()),
        "offsets in transactions": any(producer.groups for producer in transactional),
        "broker faults": "fault" in calls,
        "late requests": "hold" in calls or session.around.held_requests,
        "topic changes": calls & {"configure_topic", "delete_topic"},
        "compaction": any(map(session.model.records.is_compacted, session.partitions)),
    }
    return frozenset([*(feature for feature, is_used in used.items() if is_used), *trial.features])
