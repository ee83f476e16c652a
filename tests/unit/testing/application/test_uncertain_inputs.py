"""A refused request needs all its results or none, whatever these results look like. The service is imitated."""

from __future__ import annotations

from contextlib import nullcontext
from itertools import count, product

import pytest

from tautolog.local.programs.state import CommandState, ProgramState
from tautolog.testing.application.check import Different, Unfinished
from tautolog.testing.application.equality import inputs
from tautolog.testing.application.equality.effects import Effects
from tautolog.testing.application.equality.experiment import Experiment
from tautolog.testing.application.equality.items import origins
from tautolog.testing.application.equality.lines import View, lines_of
from tautolog.testing.application.equality.rules import EqualityCheck, Runner
from tautolog.testing.application.equality.task import Baseline, Outcome
from tautolog.testing.application.load import Load
from tautolog.testing.application.placeholders import in_text
from tautolog.testing.application.real import Deadline
from tautolog.testing.fixtures.record import as_record

MOMENTS = ["before_produce", "after_produce"]
STATE = ProgramState(commands={"shop": CommandState(seen=MOMENTS, usual_topics=["events"])})
VIEW = View.parse(["rows", "events"], ["id"], [], as_set=False)
SHAPES = {
    "number": lambda numbers: [(n, f"order-{n}") for n in numbers],
    "generated id": lambda numbers: [(n, "placed") for n in numbers],
    "two types": lambda numbers: [(n, kind) for n in numbers for kind in ("placed", "billed")],
    "derived": lambda numbers: [(n, 100 * n) for n in numbers],
    "uneven": lambda numbers: [(n, 100 * n + line) for n in numbers for line in range(1 + n % 3)],
    "serial": lambda numbers: list(zip(numbers, count(1001))),
    "sum": lambda numbers: [(0, sum(numbers))],
}


class Shop:
    """Each fault refuses two requests. `writes` has how often the one in flight gets its row and its event, at each moment."""

    def __init__(self, rows, events, *, dead_letters=False, prefix="", **writes):
        self._prefix = prefix
        self.runs = self.waits = 0
        self._shapes, self._dead_letters = {"rows": SHAPES[rows], "events": SHAPES[events]}, dead_letters
        self._writes = {"before_produce": (0, 0), "after_produce": (1, 1)} | writes

    def run(self, task):
        self.runs += 1
        outcome = Outcome(struck=list(task.faults), sent={item.number: item for item in task.items})
        writes = dict.fromkeys(outcome.sent, (1, 1))
        for number, fault in zip(count(1002, 3), task.faults):
            outcome.fed[number], writes[number], writes[number + 1] = fault, self._writes[fault.moment], (0, 0)
            outcome.refused.add(number + 1)
            (outcome.given_up if self._dead_letters else outcome.refused).add(number)
        for index, (place, shape) in enumerate(self._shapes.items()):
            results = shape([number for number, times in writes.items() for _ in range(times[index])])
            outcome.lines += lines_of(
                place, [{"id": f"{self._prefix}{self.runs}-{n**3}", "value": value} for n, value in results]
            )
        if task.faults:
            actual, effects = VIEW.of(outcome.lines), task.effects.of(task.items)
            fates = effects.fates(task.expected, actual, outcome.refused, outcome.given_up)
            self.waits += bool(effects.awaited(task.expected - actual, fates))
        return outcome

    def check(self, *allow, excuses=("blind-spots",)):
        allow = [*allow, *excuses]
        runner = Runner(Baseline(STATE), self.run, self.run)
        experiment = Experiment(EqualityCheck(runner, inputs.requests(), VIEW, 30, allow), 13, Deadline())
        experiment.begin(self._shapes)
        experiment.run(0, ["kill"], MOMENTS)
        return experiment.coverage.not_tried


@pytest.fixture(autouse=True)
def without_shrinking(monkeypatch):
    monkeypatch.setattr("tautolog.testing.application.equality.experiment.SHRINK_S", -1)


@pytest.mark.quick("number-number", "generated id-number")
@pytest.mark.parametrize(("rows", "events"), list(product(SHAPES, repeat=2)))
def test_only_a_dead_letter_excuses_a_row_without_its_event(rows, events):
    Shop(rows, events).check()
    Shop(rows, events, before_produce=(1, 0), dead_letters=True).check()
    with pytest.raises(Different):
        Shop(rows, events, before_produce=(1, 0)).check()


@pytest.mark.parametrize("events", SHAPES)
def test_request_without_any_effect_does_not_hide_the_duplicate_of_another(events):
    with pytest.raises(Different):
        Shop("number", events, after_produce=(1, 2)).check()


def test_serial_id_that_a_refused_request_has_used_up_in_two_places_is_no_violation(monkeypatch):
    def serial(numbers):
        return [(n, n - 1000 if shop.runs == 4 else position) for position, n in enumerate(numbers, 1)]

    monkeypatch.setitem(SHAPES, "row", lambda numbers: [(n, {"n": n, "serial": at}) for n, at in serial(numbers)])
    monkeypatch.setitem(SHAPES, "event", serial)
    shop = Shop("row", "event")
    with pytest.raises(Unfinished, match=r"--ignore rows:value\.serial --ignore events:value"):
        shop.check()


@pytest.mark.parametrize("loses", [False, True])
def test_duplicate_event_does_not_stand_for_the_event_of_another_row(loses):
    shop = Shop("number", "generated id", before_produce=(1, 1 - loses), after_produce=(1, 2))
    with pytest.raises(Different, match="missing in events") if loses else nullcontext():
        shop.check("duplicates")
        assert shop.runs == 4


@pytest.mark.parametrize(("events", "blind_spots"), [("number", 0), ("generated id", 1), ("two types", 1)])
def test_refused_requests_cost_neither_a_run_nor_a_timeout_and_untied_results_are_named(events, blind_spots):
    shop = Shop("number", events)
    assert ["events cannot be tied to their requests" in text for text in shop.check()] == [True] * blind_spots
    assert (shop.runs, shop.waits) == (4, 0)


def test_untied_results_of_refused_requests_have_no_verdict():
    Shop("number", "number").check(excuses=())
    with pytest.raises(Unfinished, match=r"events cannot be tied to their requests.*--allow blind-spots"):
        Shop("number", "generated id").check(excuses=())


@pytest.mark.parametrize("rows", ["number", "generated id"])
@pytest.mark.parametrize("writes", [(0, 0), (0, 1), (1, 0)])
def test_shared_uuid_tells_a_duplicate_from_a_result_without_its_counterpart(rows, writes):
    shop = Shop(rows, "generated id", prefix="abcdef-abcdef-", before_produce=writes, after_produce=(1, 2))
    with pytest.raises(Different, match=r'in another place too|"id": "…"') if any(writes) else nullcontext():
        shop.check("duplicates")


def test_copy_that_names_its_request_may_have_a_new_id(monkeypatch):
    monkeypatch.setitem(
        SHAPES, "resent", lambda numbers: [(n * numbers[: at + 1].count(n), n) for at, n in enumerate(numbers)]
    )
    assert Shop("number", "resent", prefix="abcdef-abcdef-", after_produce=(1, 2)).check("duplicates") == []


def test_serial_number_that_starts_again_is_not_taken_for_a_gap(monkeypatch):
    def invoices(numbers):
        return [(n, {"n": n, "serial": at % 4 if shop.runs == 4 else at}) for at, n in enumerate(numbers)]

    monkeypatch.setitem(SHAPES, "invoice", invoices)
    shop = Shop("number", "invoice")
    with pytest.raises(Different):
        shop.check()


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("direction", [1, -1])
def test_run_waits_for_the_event_of_a_row(shape, direction):
    shop = Shop(*["number", shape][::direction], before_produce=(1, 0))
    with pytest.raises(Different):
        shop.check()
    assert shop.waits == 1


@pytest.mark.parametrize(
    ("letter", "numbers"),
    [
        (b'{"order": 1002}', {1002}),
        (b'{"event": {"customer": "c-1002"}, "attempts": 3}', {1002}),
        (b'{"order": "generated-b"}', {1002}),
        (b'{"order": "generated-c"}', set()),
    ],
)
def test_dead_letter_names_its_request_by_the_number_or_by_the_id_of_its_row(letter, numbers):
    items = inputs.requests().first(2)
    rows = lines_of("rows", [{"id": "generated-a", "n": 1001}, {"id": "generated-b", "n": 1002}])
    generated = Effects.learn(items, VIEW.of(rows), {1001}, VIEW.of(rows[1:])).generated_ids(VIEW, rows)
    found, strangers = origins([as_record("dead", 0, 0, 0, 0, 0, None, letter, [])], items, generated)
    assert (found, len(strangers)) == (numbers, 1 - len(numbers))


@pytest.mark.parametrize(
    ("value", "letter", "expected"),
    [
        ('{"id":"{uuid}","amount":{n}}', '{"id": "{uuid}", "amount": {n}, "error": "down"}', {7}),
        ('{"id":"{uuid}","amount":{n}}', '{"error": "order {uuid} has failed", "attempts": 3}', {7}),
        ('{"id":{n}}', '{"order": {"id": {n}, "attempts": 3}}', {7}),
        ('{"id":{n}}', '{"attempts": {n}}', set()),
        ('{"id":{n},"customer":"{uuid%2}"}', '{"customer": "{uuid%2}"}', set()),
    ],
)
def test_dead_letter_with_other_fields_stands_for_the_record_that_it_identifies(value, letter, expected):
    items = inputs.generated({"orders": Load(None, "orders", 1, value, None, {})}).first(9)
    found, strangers = origins([as_record("dead", 0, 0, 0, 0, 0, None, in_text(letter, 7).encode(), [])], items, {})
    assert (found, bool(strangers)) == (expected, not expected)
