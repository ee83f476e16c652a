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
from tautolog.testing.stateful.fixed.definition import FixedTest
from tautolog.testing.stateful.fixed.probe import BrokerProbe, NotReached, Violated
from tautolog.testing.stateful.report.examples import Example, PlannedExample, summed_up, without_verdict
from tautolog.testing.stateful.report.trial import Stopped, TrialCluster
from tautolog.testing.stateful.targets import ExternalKafka
from tautolog.testing.stateful.under_hypothesis import warn_without_failing
from tautolog.testing.stateful.unusable import RefusedError, UnusableKafkaError

AT_ONCE: Final = 8
_OPTIONAL: Final = ("idempotence", "transactions", "groups")
"""The workload and the end of a run use these features, unless they are left out."""


def run_tests(
    tests: Sequence[FixedTest], target: ExternalKafka, on_turn: Callable[[], None]
) -> Generator[Example, None, None]:
    """Yield the results in the order of the tests. No test begins after the death of a broker, or `Stopped`."""
    is_over = Event()
    left: list[str] = []

    def run(test: FixedTest) -> Example:
        if not is_over.is_set():
            with suppress(Stopped):
                if (example := run_test(test, target, on_turn, left.extend)).is_fatal:
                    is_over.set()
                return example
        is_over.set()
        return attrs.evolve(_not_tested("the run has ended early", {}), test=test.name)

    with warnings.catch_warnings(), ThreadPoolExecutor(AT_ONCE, "tautolog-tests") as pool:
        warnings.filterwarnings("ignore", "this Kafka (lacks|refuses)")  # the results say it
        yield from pool.map(run, tests)
    if left:
        warn_without_failing(f"these topics and groups of the fixed tests were not deleted: {', '.join(left)}")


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
    return attrs.evolve(example, test=test.name)


def _run(test: FixedTest, target: ExternalKafka, trial: TrialCluster) -> Example:
    session = trial.session
    if lacking := {feature: trial.skipped[feature] for feature in test.features if feature in trial.lacks}:
        trial.abandon()
        return _not_tested(next(iter(lacking.values())), lacking)
    if missing := session.admin.offer.missing(test.apis):
        trial.abandon()
        return _not_tested(f"it does not offer {missing}", {})
    probe, not_reached, refusal = BrokerProbe(trial, session), None, None
    try:
        with trial:
            trial.leave_out([feature for feature in _OPTIONAL if feature not in test.features])
            try:
                test.run(probe)
                probe.end_if_violated()
            except Violated:
                trial.ends_early = True
            except NotReached as error:
                not_reached = error
            finally:
                refusal = session.refusals.cause
                for action in probe.at_end:
                    action()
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
    if not_reached is not None and not trial.findings.is_violated:
        raise UnusableKafkaError(str(not_reached))
    example = summed_up(PlannedExample(target, 0), target, trial, trial.findings, test)
    weakened = {name: reason for name, reason in example.skipped.items() if name not in trial.lacks}
    return attrs.evolve(example, used=frozenset(test.features), skipped=weakened)


def _not_tested(reason: str, skipped: dict[str, str]) -> Example:
    return Example({}, Counter(), frozenset(), skipped, not_tested=reason)
