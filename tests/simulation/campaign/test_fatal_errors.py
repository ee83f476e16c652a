"""A simulated client that follows the protocol and gets a fatal error without a reason fails the run."""

from pathlib import Path

import pytest
from benchmarks.bugs.runs import prepare
from benchmarks.bugs.sets import Runs

from support.bugs import each_bug, find
from tautolog.campaign.plans import run_plan
from tautolog.campaign.workload import Workload
from tautolog.core.partition.produce import validation
from tautolog.invariants import loading, steps
from tautolog.invariants.coordinators.fences import ProducerFences
from tautolog.invariants.requests import fatal_errors
from tautolog.invariants.requests.client_errors import is_fatal
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.plan import read as read_plan
from tautolog_checkers import Outcome
from tautolog_checkers.guarantees import broken_guarantee


@pytest.fixture(autouse=True)
def without_other_checks_of_errors(monkeypatch):
    """`ProducerFences` knows the state of the coordinator, and would report some bugs one step earlier."""
    monkeypatch.setattr(loading, "checks", list)
    monkeypatch.setattr(steps, "RULES", [rule for rule in steps.RULES if rule is not ProducerFences])


@pytest.mark.slow
@each_bug("fatal-errors")
def test_fatal_error_for_a_temporary_state_fails_the_run(monkeypatch, bug):
    found = find(bug, monkeypatch, seeds=60).result.verdict
    assert broken_guarantee(found) == Guarantee.NO_FATAL_ERRORS


@pytest.mark.slow
def test_producer_that_was_replaced_or_too_slow_may_get_a_fatal_error(monkeypatch):
    seen = []
    monkeypatch.setattr(fatal_errors, "is_fatal", lambda *answer: is_fatal(*answer) and not seen.append(answer))
    aborts = Runs(brokers=1, features=["transactions", "early-aborts"], seconds=2)
    for seed in range(60):
        assert prepare(aborts, seed).execute().outcome is Outcome.HOLDS
        if seen:
            return
    pytest.fail("no producer was fenced")


@pytest.mark.slow
def test_late_clock_is_no_reason_to_refuse_a_timestamp_that_the_topic_allows(monkeypatch):
    topics = Workload.topics

    def without_limit(workload):
        limit = {"message.timestamp.after.max.ms": str(2**63 - 1)}
        return {name: (partitions, configs | limit) for name, (partitions, configs) in topics(workload).items()}

    def with_default_limit(batch, _config, now_ms, **_):
        is_ahead = batch.max_timestamp > now_ms + 3_600_000
        return (lambda *_: (validation._WRONG_TIMESTAMPS, None),) if is_ahead else ()

    plan = read_plan(Path(__file__).with_name("false_alarms") / "clock-is-set-back-by-over-an-hour.json")
    monkeypatch.setattr(Workload, "topics", without_limit)
    assert run_plan(plan).outcome is Outcome.HOLDS
    monkeypatch.setattr(validation, "_record_rules", with_default_limit)
    assert "INVALID_TIMESTAMP without a reason" in run_plan(plan).verdict.reason


@pytest.mark.parametrize(
    ("key", "version", "error", "fatal"),
    [
        (api_keys.JOIN_GROUP, 9, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, False),
        (api_keys.HEARTBEAT, 4, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, True),
        (api_keys.PRODUCE, 12, ErrorCode.CONCURRENT_TRANSACTIONS, False),
        (api_keys.PRODUCE, 11, ErrorCode.CONCURRENT_TRANSACTIONS, True),
        (api_keys.END_TXN, 5, ErrorCode.NONE, False),
        (api_keys.CREATE_TOPICS, 7, ErrorCode.TOPIC_ALREADY_EXISTS, False),
    ],
)
def test_what_is_fatal_depends_on_the_api_and_its_version(key, version, error, fatal):
    assert is_fatal(key, version, error) is fatal


def test_only_a_confirmed_batch_postpones_the_expiry_of_its_producer_on_each_leader():
    numbers = fatal_errors._Numbers(confirmed_below=1, appended={0: 800, 1: 1700})
    assert not numbers.may_not_fit(1, 799)
    assert numbers.may_not_fit(1, 1000)
    numbers.confirmed_below = 2
    assert not numbers.may_not_fit(2, 1000)
