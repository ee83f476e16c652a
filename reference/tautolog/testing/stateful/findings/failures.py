"""What the model and the checkers have found in a run of a `Cluster`, and the message and the files of a failure."""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from copy import copy
from hashlib import sha256
from math import inf
from typing import Any, Final

import attrs

from tautolog import __version__
from tautolog.campaign.run import Result
from tautolog.drawing import page
from tautolog.drawing.watching import Watch
from tautolog.invariants.model_reports import ModelReport, first_rejection, other_rejections
from tautolog.invariants.models import ModelCheck, failure_of
from tautolog.sim.blame import SimulatorError
from tautolog.sim.guarantees import CheckFailed, guarantee_of
from tautolog.sim.plan import Plan
from tautolog.sim.process import NodeFailed
from tautolog.sim.scheduler import MILLISECOND
from tautolog.testing.fixtures.brokers import as_text
from tautolog.testing.saved import save
from tautolog.testing.stateful.arguments import ArgumentError
from tautolog.testing.stateful.background.base import PREFIX
from tautolog.testing.stateful.brokers.features import FOR_CLEANING, api_name
from tautolog.testing.stateful.brokers.real.excerpt import excerpt
from tautolog.testing.stateful.brokers.real.transport import SocketTransport
from tautolog.testing.stateful.brokers.simulator import EFFECTS, BrokerFailure, SimulatorTransport
from tautolog.testing.stateful.brokers.targets import SimulatedKafka
from tautolog.testing.stateful.brokers.transport import WrongStepError
from tautolog.testing.stateful.brokers.unusable import UnusableKafkaError
from tautolog.testing.stateful.checks.history import key_of
from tautolog.testing.stateful.clients.base import HeldRequest, SendCall
from tautolog.testing.stateful.findings.guarantee_names import guarantee_name
from tautolog.testing.stateful.model.faults import DROP_UNSYNCED_WRITES
from tautolog.testing.stateful.model.late_requests import API_OF, FLAW, FLAW_NAME
from tautolog.testing.stateful.model.violations import GUARANTEES, Sighting, Violation
from tautolog.testing.stateful.results import CallResult
from tautolog.testing.stateful.session import Session
from tautolog_checkers import Outcome, Verdict, check_history
from tautolog_checkers.guarantees import guarantee_of as guarantee_of_anomaly
from tautolog_checkers.history.jsonl import read_lines
from tautolog_checkers.history.problems import Problems
from tautolog_checkers.report.page import render_page
from tautolog_checkers.report.text import abridged
from tautolog_checkers.verdict import Anomaly

NAME: Final = "stateful"
RULES: Final = "at-least-once,forbid=torn-transaction+poll-skip+nonmonotonic-poll"
"""The rules by which the checkers check a run. They include the linearizability of each partition."""
_LISTED_RECORDS: Final = 5
_NEVER_READ: Final = ("unseen", "unprocessed")
"""These anomalies show a loss only if the consumers have read to the end."""


@attrs.define
class TakenStep:
    """A call of a cluster."""

    call: str
    arguments: dict[str, Any]
    at_ms: int
    result: CallResult | None = None
    _first_status: str = "unknown"

    def returned(self, result: CallResult) -> None:
        """Note what the test has seen. The client may learn more later."""
        self.result, self._first_status = result, result.status

    def __str__(self) -> str:
        arguments = ", ".join(f"{name}={value!r}" for name, value in self.arguments.items())
        text = "no result" if self.result is None else str(self.result)
        if self.result is not None and self.result.status != self._first_status:
            text = f"{self._first_status}, later {text}"
        return f"{self.at_ms / 1000:7.3f} s  {self.call}({arguments})" + (
            "" if text == "ok" else f" -> {abridged(text)}"
        )


def is_failure(error: BaseException) -> bool:
    """Whether an exception fails a test. Hypothesis also ends an example with one, and so do Ctrl-C and `pytest.skip`."""
    kind = type(error)
    return not kind.__module__.startswith("hypothesis") and (
        kind.__name__ == "Failed" or (isinstance(error, Exception) and kind.__name__ != "SkipTest")
    )


@contextmanager
def blaming_the_simulator() -> Iterator[None]:
    """Turn each unexpected exception of a simulated run into a `SimulatorError`.

    Such a run calls no code of the test, and its findings are no exceptions. So an `AssertionError` can only be that
    of a bug, and must not look like a broken guarantee. A time limit raises `TimeoutError`, and a filter of the test
    may raise a warning.
    """
    __tracebackhide__ = True
    try:
        yield
    except (SimulatorError, ArgumentError, WrongStepError, UnusableKafkaError, TimeoutError, Warning):
        raise
    except Exception as error:
        if not is_failure(error):
            raise
        raise SimulatorError.of(error) from error


class Findings:
    """The end of one run. `own_failure` is the exception of the test, and `simulated` the target and the seed of a simulated run."""

    def __init__(
        self,
        session: Session,
        steps: Sequence[TakenStep],
        last_read: CallResult | None,
        simulated: tuple[SimulatedKafka, int] | None,
        own_failure: str | None,
        *,
        fail_on_known_flaws: bool,
        models: ModelCheck | None = None,
    ) -> None:
        history, transport = session.history, session.transport
        self._failures = transport.failures if isinstance(transport, SimulatorTransport) else []
        self.session = session
        for failure, *_ in self._failures:
            self._note_failure(failure)
        history.note("cluster", "rules", RULES)
        self.own_failure = own_failure
        self._fail_on_known_flaws = fail_on_known_flaws
        self._blame = session.model.blame()
        self._has_read_all = last_read is not None and last_read.ok and not session.unfinished
        self._left_out = session.model.incomplete_topics()
        self._check_history()
        # Only the simulator sees whether a request without a response has arrived.
        doubt = "; a late request would explain it, but its arrival was not seen" * transport.is_real
        flaws = (f"{violation.text} ({FLAW}); {violation.sighting}{doubt}" for violation in self._blame.of_protocol)
        self.known_flaw = next(flaws, None)
        self.cause, self.sighting = self._cause()
        """The one finding that is reported. A lost record breaks several guarantees, and later findings are mostly its consequences."""
        self.model_reports: dict[str, ModelReport] = {}
        if models is not None:
            self._check_models(models)
        self.story = self._story(steps, last_read)
        self.plan = self._plan(steps, simulated)

    def _note_failure(self, failure: NodeFailed) -> None:
        error = failure.__cause__
        named = {} if (guarantee := guarantee_of(error)) is None else {"guarantee": str(guarantee)}
        self.session.history.note(failure.process, "failed", f"{type(error).__name__}: {error}", **named)

    def _check_history(self) -> None:
        history = self.session.history
        self.whole_history = history.lines()
        self._checked_history = history.lines(self._left_out) if self._left_out else self.whole_history
        self.of_checkers = check_history(read_lines(self._checked_history, Problems(NAME)), model="kafka")

    def _check_models(self, models: ModelCheck) -> None:
        """A rejection is the cause only if nothing else is found, because other findings say what clients have lost."""
        try:
            self.model_reports = models.reports()
        except SimulatorError as bug:
            if self.cause is None:  # after a broken guarantee, a translator may get any input
                raise
            self.model_reports = dict.fromkeys(models.models, ModelReport(ended=str(bug)))
        if self.cause is None and (rejection := first_rejection(self.model_reports.values())):
            self._note_failure(failure_of(rejection))
            self._check_history()
            assert self.of_checkers.cause is not None
            self.cause = attrs.evolve(self.of_checkers.cause, text=str(rejection))
            self.sighting = Sighting(rejection.time_ns / MILLISECOND, rejection.broker)

    def about(self, violation: Violation) -> Findings:
        """The same run with another `cause`."""
        other = copy(self)
        other.cause, other.sighting = self._anomaly(violation), violation.sighting
        other.plan = attrs.evolve(self.plan, settings={**self.plan.settings, "finding": violation.name})
        return other

    def saved_history(self) -> bytes:
        """What the checkers have got, and what they cannot know: the topics that it lacks, and the run's finding."""
        notes: dict[str, Any] = {"left-out": self._left_out} if self._left_out else {}
        if (cause := self.verdict.cause) is not None:
            notes["finding"] = {"name": cause.name, "text": cause.text, "guarantee": guarantee_of_anomaly(cause)}
        return self._checked_history + self.session.history.appendix(notes)

    def _cause(self) -> tuple[Anomaly | None, Sighting | None]:
        """The model comes before the checkers, because it has its findings in the order of time."""
        of_checkers = self.of_checkers.cause
        if of_checkers is not None and self._failures:
            return _broker_failure(of_checkers, self._failures[0])
        if self._blame.of_brokers:
            return self._anomaly(self._blame.of_brokers[0]), self._blame.of_brokers[0].sighting
        if of_checkers is not None and of_checkers.name in _NEVER_READ and self.session.unfinished:
            return next(iter(self.of_checkers.examples.get("unconverged", ())), of_checkers), None  # it says why
        if of_checkers is not None:
            is_about_a_record = any(of_checkers.text.startswith(f"{number} ") for number in of_checkers.records)
            text, sighting = "record " * is_about_a_record + of_checkers.text, None
            if last := self.session.history.last_of(of_checkers.operations):
                sighting = Sighting(last[0] / MILLISECOND, last[1])
                text += f"; its last operation is one of {sighting.client} at {sighting.at_ms / 1000:.3f} s"
            return attrs.evolve(of_checkers, text=text), sighting
        if self.known_flaw and self._fail_on_known_flaws:
            violation = self._blame.of_protocol[0]
            return attrs.evolve(self._anomaly(violation), text=self.known_flaw), violation.sighting
        return None, None

    def _story(self, steps: Sequence[TakenStep], last_read: CallResult | None) -> list[str]:
        """The steps, and the sends of the records that the finding names, if no step has sent them."""
        text = self.own_failure or "" if self.cause is None else self.cause.text
        named = {int(number) for number in re.findall(r"record (\d+)", text)}
        results = [step.result for step in steps]
        lines = [(step.at_ms, str(step)) for step in steps]
        for number in sorted(named & self.session.around.sends.keys()):
            call = self.session.around.sends[number]
            if not any(result is call.result for result in results):
                lines.append((call.at_ms, _background_send(call)))
        lines += self._held_requests(named)
        for at_ms, change, result in self.session.around.background_calls:
            if self.cause is None or self.cause.key is None or self.cause.key.rpartition("-")[0] in change:
                lines.append((at_ms, f"{at_ms / 1000:7.3f} s  ({change} -> {result})"))
        lines.sort(key=lambda line: line[0])
        if last_read is None:
            return [line for _, line in lines]
        if len(last_read.value) > _LISTED_RECORDS:
            last_read = attrs.evolve(last_read, value=f"{len(last_read.value)} records")
        return [*(line for _, line in lines), f"   at last  all faults end, and a new consumer reads -> {last_read}"]

    def _guilty_holds(self) -> list[HeldRequest]:
        """The held requests that have arrived during a transaction of the finding; if possible, only those that would explain it."""
        violations = (self._blame.of_brokers or self._blame.of_protocol)[:1]
        suspected = {(number, API_OF[kind]) for violation in violations for number, kind in violation.suspicions}
        holds = [hold for hold in self.session.around.held_requests if hold.arrived_in in dict(suspected)]
        return [hold for hold in holds if (hold.arrived_in, hold.api) in suspected] or holds

    def _held_requests(self, named: Collection[int]) -> list[tuple[int, str]]:
        """The guilty requests. Otherwise those that the workload has held around the named records, or else all that it has held."""
        holds, sends = self.session.around.held_requests, self.session.around.sends
        calls = [sends[number] for number in named if number in sends]
        guilty = self._guilty_holds()
        background = [hold for hold in holds if not hold.is_step]
        near = [
            hold
            for hold in background
            if any(hold.client == call.client and abs(hold.at_ms - call.at_ms) <= hold.for_ms for call in calls)
        ]
        lines = []
        for hold in guilty or near or background:
            request = f"{api_name(hold.api)} of {hold.client}"
            if not hold.is_step:
                lines.append((hold.at_ms, f"{request} is held for up to {hold.for_ms} ms"))
            if guilty and hold.delivered_ms is not None:
                with_id = "" if hold.correlation_id is None else f", with correlation id {hold.correlation_id},"
                lines.append((hold.delivered_ms, f"the held {request}{with_id} is delivered"))
        return [(at_ms, f"{at_ms / 1000:7.3f} s  ({text})") for at_ms, text in lines]

    @property
    def kind(self) -> str | None:
        """The key of `GUARANTEES` that the `cause` breaks, or the name of the known flaw."""
        if self.cause is None:
            return None
        return FLAW_NAME if f"({FLAW})" in self.cause.text else guarantee_name(self.cause.name)

    @property
    def broken_guarantees(self) -> list[tuple[str, str]]:
        """Each finding against the brokers, after its key of `GUARANTEES`. The checkers add only the guarantees that the model lacks."""
        broken = [(violation.name, f"{violation.name}: {violation}") for violation in self._blame.of_brokers]
        of_model = {kind for kind, _ in broken}
        for name in self.of_checkers.forbidden:
            is_proved = self._has_read_all or name not in _NEVER_READ
            if (kind := guarantee_name(name)) not in of_model and is_proved:
                broken += [(kind, f"{name}: {anomaly.text}") for anomaly in self.of_checkers.examples[name]]
        return broken

    @property
    def steps(self) -> list[dict[str, Any]]:
        """The steps of the `plan`."""
        return list(self.plan.workload["steps"])

    @property
    def is_violated(self) -> bool:
        """Whether Kafka has broken a guarantee."""
        return self.cause is not None

    @property
    def verdict(self) -> Verdict:
        """The verdict of the checkers with the `cause`, or else with the failure of the test."""
        cause = self.cause
        if cause is None and self.own_failure is not None:
            cause = Anomaly("test-failed", None, (), self.own_failure, guarantee="the test's own assertions must hold")
        if cause is None:
            return attrs.evolve(self.of_checkers, outcome=Outcome.HOLDS, reason="no forbidden anomaly")
        return attrs.evolve(
            self.of_checkers,
            outcome=Outcome.VIOLATED,
            reason=f"{cause.name}: {cause.text}",
            cause=cause,
            witness=cause.operations,
            partitions=self.of_checkers.partitions if self.of_checkers.cause else {},
        )

    def _anomaly(self, violation: Violation) -> Anomaly:
        name, _, place, number, *_ = violation
        send = self.session.history.sends.get(number or 0)
        return Anomaly(
            name,
            None if place is None else key_of(place),
            () if send is None else (send.index,),
            str(violation),
            records=() if number is None else (number,),
            guarantee=GUARANTEES[name],
        )

    def _plan(self, steps: Sequence[TakenStep], simulated: tuple[SimulatedKafka, int] | None) -> Plan:
        workload: dict[str, Any] = {
            "brokers": len(self.session.admin.brokers),
            "steps": [{"call": step.call, "arguments": step.arguments} for step in steps],
            **({} if self.own_failure is None else {"failure": self.own_failure}),
            **({"fail_on_known_flaws": True} if self._fail_on_known_flaws else {}),
        }
        if len(self.session.admin.brokers) > 1:
            workload["placement"] = self.session.placement.assignments
        if simulated is None:
            workload["steps"] = _with_holds_as_steps(steps, self.session.around.held_requests)
            # A replay must leave out what the brokers have refused, because the steps that have shown it are not saved.
            if lacks := [name for name in self.session.admin.lacks if name not in FOR_CLEANING]:
                workload["steps"].insert(0, {"call": "leave_out", "arguments": {"features": lacks}})
            started = [step.arguments for step in steps if step.call == "start_workload"]
            for hold in self._guilty_holds():
                if started and hold.client.startswith(PREFIX) and (calls := excerpt(self.session, hold, started[0])):
                    workload["excerpt"] = calls
            finding = {} if self.kind is None else {"finding": self.kind}
            return Plan(0, settings={"real": True, **finding, "tautolog": __version__}, workload=workload)
        (target, seed), transport = simulated, self.session.transport
        assert isinstance(transport, SimulatorTransport)
        settings: dict[str, Any] = {
            "fsync": str(target.fsync),
            "configs": as_text(target.config),
            "tautolog": __version__,
        }
        settings |= {"check_invariants": True} if target.check_invariants else {}
        settings |= {"check_models": transport.models.models} if transport.models.models else {}
        settings |= {"small_limits": True} if target.small_limits else {}
        settings |= {"timing": transport.timing} if transport.timing else {}
        digest = sha256(self.whole_history + "".join([*self.story, transport.disks()]).encode()).hexdigest()[:32]
        return Plan(seed, (), settings, tuple(map(str, target.without)), workload, digest).with_checksums()

    def result(self) -> Result:
        """A simulated run, as `tautolog replay` prints and draws it."""
        transport, steps = self.session.transport, self.plan.workload["steps"]
        assert isinstance(transport, SimulatorTransport)
        seen = self.sighting
        faults = Counter(step["arguments"]["fault"] for step in steps if step["call"] == "fault")
        return Result(
            seed=self.plan.seed,
            profile=NAME,
            fsync=self.plan.settings["fsync"],
            digest=self.plan.digest,
            history=self.whole_history,
            events=self.whole_history.count(b"\n"),
            virtual_ms=self.session.now_ms(),
            steps=transport.world.scheduler.executed,
            faults=dict(sorted(faults.items())),
            reached=(),
            verdict=self.verdict,
            plan=self.plan,
            struck=transport.struck,
            models=self.model_reports,
            seen=seen and (round(seen.at_ms * MILLISECOND), (seen.client,)),
        )


def _with_holds_as_steps(steps: Sequence[TakenStep], holds: Sequence[HeldRequest]) -> list[dict[str, Any]]:
    """On real brokers, the seed does not decide which requests the workload holds. So each becomes a step, which shrinking can remove."""
    saved: list[dict[str, Any]] = []
    for step, end_ms in zip(steps, [*(later.at_ms for later in steps[1:]), inf], strict=False):
        if step.call == "start_workload":
            saved.append({"call": step.call, "arguments": step.arguments | {"late_percent": 0}})
        if step.call in {"start_workload", "leave_out"}:
            continue
        for hold in holds:
            if not hold.is_step and step.at_ms <= hold.at_ms < end_ms:
                request = {"request": api_name(hold.api), "client": hold.client.removesuffix("-spare")}
                times = {"for_ms": hold.for_ms, "after_ms": hold.at_ms - step.at_ms}
                saved.append({"call": "hold", "arguments": request | times})
        saved.append({"call": step.call, "arguments": step.arguments})
    return saved


def _broker_failure(anomaly: Anomaly, failure: BrokerFailure) -> tuple[Anomaly, Sighting]:
    """A broker that a check has stopped would have gone on by itself."""
    broker, error = failure.error.process, failure.error.__cause__
    text = f"{broker}: {error}" if isinstance(error, CheckFailed) else anomaly.text
    handling = failure.request and f", while it handled the {failure.request}"
    return attrs.evolve(anomaly, text=f"{text}; at {failure.at_ms / 1000:.3f} s{handling}"), Sighting(
        failure.at_ms, broker
    )


def _background_send(call: SendCall) -> str:
    transaction = call.sent.transaction
    within = "" if transaction is None else f", in a transaction that is {transaction.state} in the end"
    what = "a tombstone" if call.sent.content.value is None else "a record"
    return f"{call.at_ms / 1000:7.3f} s  ({call.client} sends {what}{within} -> {call.result})"


def _picture(findings: Findings, name: str, repeat: Callable[[Watch], Findings] | None) -> str:
    """Watching the logs and the messages is slow, so only a run that has failed is repeated for that. Real brokers show only their history."""
    if repeat is not None and (again := repeat(watch := Watch())).plan.digest == findings.plan.digest:
        return page.render_page(watch, again.result(), f"{name}: violated")
    return render_page(read_lines(findings.whole_history, Problems(name)), findings.verdict, name)


def files(findings: Findings, repeat: Callable[[Watch], Findings] | None) -> dict[str, bytes]:
    """The steps, the history and the picture of a failure, by their suffixes. `repeat` runs simulated steps again."""
    picture = _picture(findings, _name(findings), repeat)
    return {"json": findings.plan.text().encode(), "jsonl": findings.saved_history(), "html": picture.encode()}


def _name(findings: Findings) -> str:
    return "-".join([NAME, *findings.plan.without])


def message(findings: Findings) -> list[str]:
    """The lines that tell a failure."""
    cause = findings.cause
    found = ["Kafka has broken no guarantee"]
    if cause is not None:
        found = [f"broken guarantee: {guarantee_of_anomaly(cause)}", f"{cause.name}: {cause.text}"]
        found += other_rejections(findings.model_reports, cause.text)
    return [*found, *course(findings)]


def course(findings: Findings) -> list[str]:
    """The lines that tell what has happened in a run."""
    transport = findings.session.transport
    errors = [f"errors in all responses: {seen}"] if (seen := str(findings.session.refusals.errors)) else []
    identifiers = transport.identifiers.lines() if isinstance(transport, SocketTransport) else []
    return [*_unaccepted_losses(findings), "steps:", *findings.story, *errors, *identifiers]


def _unaccepted_losses(findings: Findings) -> list[str]:
    """A note if a correct broker could have lost records in this run, and the test has not accepted that."""
    session, transport = findings.session, findings.session.transport
    if not (findings.is_violated and isinstance(transport, SimulatorTransport)) or transport.fsync == "always":
        return []
    injected = {fault.kind for fault in transport.struck}
    faults = [
        fault
        for fault in DROP_UNSYNCED_WRITES
        if EFFECTS[fault][0].kind in injected
        and not any(loss.faults is None or fault in loss.faults for loss in session.nemesis.accepted_losses)
    ]
    note = f"note: with fsync='{transport.fsync}', {' or '.join(faults)} of all replicas loses the latest records"
    return [f"{note}; accept_loss(faults={faults}) accepts that"] if faults else []


def save_steps(findings: Findings) -> str:
    """Save only the steps of a simulated run, and return the line that repeats them."""
    path = save(_name(findings), {"json": findings.plan.text().encode()})
    return f"replay: tautolog replay {shlex.quote(f'{path}.json')}"


def report(findings: Findings, repeat: Callable[[Watch], Findings] | None) -> str:
    """Save the files of a failure, and return its message."""
    path = save(_name(findings), files(findings, repeat))
    steps = shlex.quote(f"{path}.json")
    replay = [f"replay: tautolog replay {steps}"]
    if "real" in findings.plan.settings:
        replay = [f"steps: {path}.json"]
        if findings.is_violated:
            replay.append(f"real brokers give no exact replay; try: tautolog test-broker HOST:PORT --replay {steps}")
    return "\n".join([*message(findings), f"history: {path}.jsonl", f"picture: {path}.html", *replay])
