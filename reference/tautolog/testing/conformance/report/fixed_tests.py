"""Runs the fixed tests, several at once because they mostly wait, and sums each one up like an example."""

from __future__ import annotations

import warnings
from collections import Counter
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from threading import Event
from typing import Final

import attrs

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.testing.conformance.fixed import serving
from tautolog.testing.conformance.fixed.definition import FixedTest
from tautolog.testing.conformance.fixed.probe import BrokerProbe, Late, NotReached, Violated
from tautolog.testing.conformance.report.examples import (
    Example,
    Failure,
    PlannedExample,
    summed_up,
    with_versions,
    without_verdict,
)
from tautolog.testing.conformance.report.options import in_options
from tautolog.testing.conformance.report.trial import Stopped, TrialCluster
from tautolog.testing.stateful.brokers.real.transport import SocketTransport
from tautolog.testing.stateful.brokers.targets import ExternalKafka
from tautolog.testing.stateful.brokers.unusable import HandshakeError, RefusedError, UnusableKafkaError
from tautolog.testing.stateful.examples.under_hypothesis import warn_without_failing

AT_ONCE: Final = 10
_OPTIONAL: Final = ("idempotence", "transactions", "groups")
"""The workload and the end of a run use these features, unless they are left out."""
_OF_STEPS: Final = ("unconverged", "wrong-response")
"""The guarantees that break when a step cannot be taken. The others are about the records and offsets of one test."""


def run_tests(
    tests: Sequence[FixedTest], target: ExternalKafka, on_turn: Callable[[], None]
) -> Generator[Example, None, None]:
    """Yield the results in the order of the tests. No test begins after the death of a broker, or `Stopped`.

    A test without a verdict runs once more, because one slow moment of a machine can cause that.
    """
    is_over = Event()
    left: list[str] = []

    def run(test: FixedTest) -> Example:
        if not is_over.is_set():
            with suppress(Stopped):
                example = run_test(test, target, on_turn, left.extend)
                if example.problem and not (example.is_fatal or example.deviations or is_over.is_set()):
                    warn_without_failing(f"the test {test.name} runs once more: {in_options(example.problem)}")
                    example = run_test(test, target, on_turn, left.extend)
                if example.is_fatal:
                    is_over.set()
                return example
        is_over.set()
        return attrs.evolve(_not_tested("the run has ended early", {}), test=test.name, is_by_chance=True)

    with warnings.catch_warnings(), ThreadPoolExecutor(AT_ONCE, "tautolog-tests") as pool:
        warnings.filterwarnings("ignore", "this Kafka (lacks|refuses)")  # the results say it
        futures = {test.name: pool.submit(run, test) for test in sorted(tests, key=lambda test: not test.is_long)}
        try:
            yield from (futures[test.name].result() for test in tests)
        finally:
            is_over.set()
    if left:
        warn_without_failing(f"these topics and groups of the fixed tests were not deleted: {', '.join(left)}")


def failed_handshake(error: HandshakeError) -> Example:
    """The result of the test of ApiVersions on a broker at which no test can begin with the newest version."""
    test, finding = serving.TESTS[keys.API_VERSIONS], f"wrong-response: {error}"
    head = f"test: {test.name}\nexpected: {test.expected}\nfound: {finding}"
    failure = Failure("wrong-response", finding, {"txt": b"it was the first request of its connection\n"}, head)
    return Example({}, Counter(), frozenset(), {}, failure, test=test.name)


def run_test(
    test: FixedTest,
    target: ExternalKafka,
    on_turn: Callable[[], None] | None = None,
    on_left: Callable[[Sequence[str]], None] | None = None,
) -> Example:
    """Run one test on its own topics, and delete them. The functions are those of `TrialCluster`."""
    trial = None
    try:
        trial = TrialCluster(target, 0, on_turn)
        trial.on_left = on_left
        example = _run(test, target, trial)
    except UnusableKafkaError as error:
        example = without_verdict(trial, error, test)
    return attrs.evolve(with_versions(example, trial), test=test.name)


def _run(test: FixedTest, target: ExternalKafka, trial: TrialCluster) -> Example:
    session = trial.session
    if lacking := {feature: trial.skipped[feature] for feature in test.features if feature in trial.lacks}:
        trial.abandon()
        return _not_tested(next(iter(lacking.values())), lacking)
    if missing := session.admin.offer.missing(test.apis):
        trial.abandon()
        return _not_tested(f"it does not offer {missing}", {})
    probe, not_reached, refusal = BrokerProbe(trial, session), None, None
    has_passed = False
    try:
        with trial:
            trial.leave_out([feature for feature in _OPTIONAL if feature not in test.features])
            try:
                test.run(probe)
                probe.end_if_violated()
                has_passed = True
            except Violated:
                trial.ends_early = True
            except NotReached as error:
                not_reached = error
            finally:
                refusal = session.refusals.cause
                for action in probe.at_end:
                    action()
    except Late as error:
        return attrs.evolve(_not_tested(str(error), {}), is_by_chance=True)
    except RefusedError as error:
        # As in the search, a broker must not pass by refusing each write or each read.
        if (
            refusal
            and refusal.code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
            and refusal.api in {keys.PRODUCE, keys.FETCH}
        ):
            raise
        reason = str(refusal or error)
        return _not_tested(reason, dict.fromkeys(test.features, reason))
    except AssertionError:
        if trial.findings is None or not trial.findings.is_violated:
            raise
    assert trial.findings is not None
    findings = trial.findings
    if not_reached is not None and not findings.is_violated:
        if not_reached.violation is None:
            assert isinstance(session.transport, SocketTransport)
            session.transport.health.require_speed(0, 0)  # more time helps only if a request has timed out
            raise UnusableKafkaError(str(not_reached))
        findings = findings.about(not_reached.violation)
    example = summed_up(PlannedExample(target, 0), target, trial, findings, test)
    weakened = {name: reason for name, reason in example.skipped.items() if name not in trial.lacks}
    return attrs.evolve(
        example,
        failure=_with_query(example.failure, probe.query),
        used=frozenset(test.features),
        skipped=weakened,
        is_in_shared_step=(probe.is_preparing or has_passed) and findings.kind in _OF_STEPS,
        is_in_last_read=has_passed,
    )


def _with_query(failure: Failure | None, query: str) -> Failure | None:
    """Only the test knows what the failed request has asked for."""
    if failure is None or not query:
        return failure
    finding = f"{failure.finding}; the request is {query}"
    return attrs.evolve(failure, finding=finding, head=failure.head.replace(failure.finding, finding))


def _not_tested(reason: str, skipped: dict[str, str]) -> Example:
    return Example({}, Counter(), frozenset(), skipped, not_tested=reason)
