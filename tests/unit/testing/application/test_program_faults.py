"""The values that name faults, how long a message is held, and the stories."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tautolog.client.traffic import Exchange
from tautolog.history.consumption import Event
from tautolog.local.programs.activity import EARLIEST, LATEST, Activity
from tautolog.local.programs.faults import Fault, choose, read_dependencies
from tautolog.local.programs.injector import FaultInjector
from tautolog.local.programs.names import KINDS, MOMENTS
from tautolog.local.programs.pace import Pace
from tautolog.local.programs.state import CommandState, ProgramState
from tautolog.protocol.codec import decode_request, encode_request
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.testing.application.forecast import Forecast, Speed
from tautolog.testing.application.schedule import outages, pairs, plan
from tautolog.testing.application.story import MOST_STEPS, tell, tell_run
from tautolog.testing.fixtures.record import as_record

COMMANDS = {
    "api": CommandState(requests={"db": 0}),
    "relay": CommandState(seen=["before_produce"], usual_topics=["orders"], requests={"db": 0}),
    "sales": CommandState(seen=list(MOMENTS), usual_topics=["sold", "sold.dlq-2"], requests={"db": 0}),
}
PLANNED = [fault for group in plan(0, *choose(None, None), ProgramState(commands=COMMANDS)) for fault in group]


def test_each_planned_fault_can_be_printed_and_given_again():
    once = [*outages(*choose(None, None), ["db"], 2.5), *pairs(*choose(None, None), ["db"])]
    faults = [fault._replace(share=0.5) for fault in [*PLANNED, *once]]
    assert [Fault.parse(str(fault)) for fault in faults] == faults
    assert {fault.kind for fault in faults} == set(KINDS)


@pytest.mark.parametrize(
    ("choice", "expected"),
    [
        ((None, None), {"reset", "fail_request", "outage"}),
        ((None, None, ["outage"]), {"reset", "fail_request"}),
        ((None, ["before_request", "from_request"]), {"reset"}),
        ((["kill", "reset"], None), {"reset"}),
    ],
)
def test_error_responses_and_outages_join_only_the_default_faults(choice, expected):
    kinds, moments = choose(*choice)
    errors = plan(0, kinds, moments, ProgramState(commands=COMMANDS)).dependency_errors
    assert {fault.kind for fault in errors + outages(kinds, moments, ["db"], 30)} - {"kill"} == expected


def test_no_fault_waits_for_a_produce_of_a_command_that_produces_only_dead_letters():
    commands = {"billing": CommandState(seen=["before_produce", "after_fetch"])}
    planned = plan(0, *choose(None, None), ProgramState(commands=commands))
    assert [fault[:2] for fault in planned.kafka_errors] == [("restart_broker", "after_fetch")]


def test_each_command_gets_the_faults_of_its_own_moments():
    moments = {
        name: {fault.moment for fault in PLANNED if fault.command == name and not fault.dependency} for name in COMMANDS
    }
    assert moments == {"api": {"under_load"}, "relay": {"before_produce"}, "sales": set(MOMENTS)}


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda: Fault.parse("kill"), "is not a fault"),
        (lambda: Fault.parse("reset@after_commit"), "no 'after_commit'"),
        (lambda: Fault.parse("kill@before_request"), "need a dependency"),
        (lambda: Fault.parse("kill@after_commit>orders"), "only before_produce has a topic"),
        (lambda: choose(["kill", "fail_commit"], "after_fetch"), "fail-commit needs one of the moments before_commit"),
        (lambda: choose("reset", None, has_dependencies=False), "the program has none"),
        (lambda: choose([], None), "at least one"),
        (lambda: choose(None, None, ["flood"]), "exclude_faults: there is no fault 'flood'"),
        (lambda: choose("cut-off", None, ["cut-off"]), "no fault is left after excluding cut-off"),
        (lambda: Fault.parse("outage@from_request:db"), "an outage needs a length"),
        (lambda: read_dependencies({"db": "0:localhost:1"}), "fixed port"),
        (lambda: read_dependencies({"db": "1:localhost:1"}), "the server's own port"),
        (lambda: read_dependencies({"db": "5432"}), "HOST:PORT"),
        (lambda: read_dependencies({"db": "localhost:65536"}), "HOST:PORT"),
        (lambda: read_dependencies({"db": "localhost:1", "DB": "localhost:2"}), "of its own"),
    ],
)
def test_wrong_choice_is_refused(call, message):
    with pytest.raises(ValueError, match=message):
        call()


@pytest.mark.parametrize(
    ("commits", "least_s", "most_s"),
    [([], 5, 7), ([0, 5, 10, 10.01], 5, 7), ([0, 0.01, 0.02, 9], 0.3, 1), ([0, 60], 10, 29)],
)
def test_hold_outlasts_the_timer_of_a_program_that_has_one(commits, least_s, most_s):
    pace = Pace()
    for second in commits:
        pace.committed("run 1", second)
    assert least_s < pace.hold_s(may_commit=True) < most_s


@pytest.mark.parametrize(("delays_s", "is_short"), [([0.01] * 4, True), ([0.01, 0.01], False), ([0.1, 4] * 3, False)])
def test_rare_commits_are_no_timer_if_each_follows_its_fetch_at_once(delays_s, is_short):
    pace = Pace()
    for number, delay_s in enumerate(delays_s):
        pace.fetched("run 1", 5 * number - delay_s)
        pace.committed("run 1", 5 * number)
    assert (pace.hold_s(may_commit=True) < 1) == is_short


def test_commit_that_was_under_way_does_not_end_a_hold(monkeypatch):
    """A kill after that commit would lose nothing, because it is not past the record whose produce is held."""
    run, commits = Mock(command="billing", commits=0, has_ended=False), [1, 1, 1, 2, 2]
    injector = FaultInjector(None, ["billing"])
    injector.activities["billing"] = Mock(hold_s=600)

    async def sleep(_seconds):
        run.commits = commits.pop(0)

    monkeypatch.setattr(asyncio, "sleep", sleep)
    asyncio.run(injector._hold(run, "its produce")())
    assert run.commits == 2


def test_fetch_has_a_short_wait_only_during_a_check():
    injector = FaultInjector(None, ["billing"])

    def forwarded():
        request = FetchRequest(max_wait_ms=10_000, min_bytes=7)
        frame = b"".join(encode_request(api_keys.FETCH, 12, 5, "billing", request))
        *header, request = decode_request(injector.hurried(frame, Exchange(api_keys.FETCH, 12, 5, request))[4:])
        assert (header, request.min_bytes) == ([api_keys.FETCH, 12, 5, "billing"], 7)
        return request.max_wait_ms

    assert forwarded() == 10_000
    injector.hurry({})
    assert forwarded() == 100


@pytest.mark.parametrize(
    ("speed", "advice"),
    [
        (Speed(0.1, 0, has_timer=False), []),
        (Speed(0.1, 0, has_timer=True), ["commit interval"]),
        (Speed(8, 0, has_timer=False), ["startup"]),
        (Speed(0.1, 1, has_timer=False), ["linger"]),
    ],
)
def test_forecast_names_what_makes_the_test_slow(speed, advice):
    moments = ["after_fetch", "before_commit", "after_commit"]
    state = ProgramState(commands={"billing": CommandState(seen=moments, commit_interval_s=5)})
    text = Forecast([0, 1], ["kill", "stop"], moments).words(state, speed)
    assert [words for words in ("commit interval", "startup", "linger") if words in text] == advice


@pytest.mark.parametrize(
    ("deadline_s", "run_s", "warns"), [(900, 0, True), (9000, 0, False), (900, 1, False), (400, 1, True)]
)
def test_forecast_says_if_a_run_may_reach_the_deadline(deadline_s, run_s, warns):
    """The comparison divides the same faults among several runs, each with its own deadline."""
    moments = ["after_fetch", "before_commit", "after_commit"]
    state = ProgramState(commands={"billing": CommandState(seen=moments)})
    text = Forecast([0, 1], ["kill", "stop"], moments, (), deadline_s).words(state, Speed(70, 0, False, run_s))
    assert ("Give --deadline" in text) == warns


@pytest.mark.parametrize(
    ("listed", "fetched", "starts_at_end", "may_start_at_end"),
    [
        ({LATEST: 0}, 0, True, False),
        ({EARLIEST: 0}, 0, False, False),
        ({LATEST: 4, EARLIEST: 0}, 4, True, False),
        ({LATEST: 4, EARLIEST: 0}, 0, False, False),
        ({LATEST: 0, EARLIEST: 0}, 0, False, True),
    ],
)
def test_first_fetch_shows_whether_a_consumer_starts_at_the_end(listed, fetched, starts_at_end, may_start_at_end):
    activity, run, place = Activity(), Mock(commits=0, has_commit=lambda _: False), ("orders", 0)
    for timestamp, offset in listed.items():
        partition = SimpleNamespace(partition_index=0, timestamp=timestamp, offset=offset, error_code=0)
        message = SimpleNamespace(topics=[SimpleNamespace(name="orders", partitions=[partition])])
        activity.note_response(run, Exchange(api_keys.LIST_OFFSETS, 7, 0, message, message), None)
    activity.note_request(run, Exchange(api_keys.FETCH, 12, 0, places=[place], offsets={place: fetched}), None)
    assert (activity.starts_at_end, activity.may_start_at_end) == (starts_at_end, may_start_at_end)


RECORD = as_record("orders", 0, 0, 40, 0, 0, None, b"a", [])


def events(*rows):
    return [Event(second, *row) for second, row in enumerate(rows)]


def got(actor):
    return actor, "delivered", "", "orders", 0, 0, 41


def work(actor, offset):
    return [
        *[(actor, "requested", "db")] * 2,
        (actor, "produced", "parcels", "", 1, offset, offset + 1),
        (actor, "committed", "group", "orders", 0, -1, offset + 1),
    ]


def test_story_has_the_produce_and_the_commit_of_a_zombie():
    story = tell(
        "it", [RECORD], events(got("a"), ("a", "fault", "is paused"), got("b"), *work("b", 40), *work("a", 40))
    )
    each = ["sends a request to db (2 times)", "produces offset 40 of partition 1 of parcels"]
    assert [step.words for step in story.steps[3:]] == [*each, "commits offset 41, which is past it"] * 2
    assert ">db</text>" in story.picture()


def test_long_story_counts_what_it_leaves_out():
    rows = [got("a"), *(row for offset in range(41) for row in work("a", offset)), ("a", "fault", "is killed")]
    words = [step.words for step in tell("it", [RECORD], events(*rows)).steps]
    assert words[1] == "… (78 requests, 39 produces, 38 commits)"
    assert words[-2:] == ["commits offset 41, which is past it", "is killed"]
    assert len(words) == 10
    story = tell_run("it", "here", events(*rows * 9, *work("b", 0)))
    assert len(story.steps) == MOST_STEPS + 1
    assert "left out" in str(story)
    assert story.steps[-1].words == "commits offset 1 of partition 0 of orders"
