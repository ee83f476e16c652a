"""Kafka's rules reject a history of one partition exactly if the general search finds no order of its operations.

Each story is written twice: as sends and polls, and as operations of the model `log`. A poll does not say whether it
has reached the end, so no read claims the end. Each operation has its own process, because the order of one client is
no part of linearizability.
"""

import random
from collections import Counter

import attrs
import pytest

from support.sizes import seeds, size
from tautolog_checkers import check_history
from tautolog_checkers.kafka import checker
from tautolog_checkers.kafka.checks import log_order
from tautolog_checkers.linearizability.exhaustive import linearizable
from tautolog_checkers.linearizability.models.log import Log
from tautolog_checkers.linearizability.operations import FOREVER, UNKNOWN, Op

pytestmark = pytest.mark.slow

LINEARIZABILITY = {
    "log-nonlinearizable",
    "inconsistent-offsets",
    "duplicate",
    "phantom-read",
    "corrupt-payload",
    "G1a",
    "unexplained-hole",
}
"""The classes that `docs/explanation/evidence.md` names."""
UNREAD = {"lost-write", "unseen"}
"""These classes require that somebody reads each record, which linearizability does not."""
STORIES = size(600, 3000)


@attrs.define
class Call:
    """A send of `values[0]` that has got the `offset`, or a poll that has got the `values` from the `offset` on."""

    f: str
    began: float
    ended: float
    outcome: str
    offset: int
    values: list[int]


def correct_story(chance):
    """Overlapping calls that each take effect at one instant. A send of unknown outcome may do so late, or never."""
    log = [0]
    story = [Call("send", -2, -1, "ok", 0, [0])]  # Kafka's rules let a partition begin at any offset
    for value, instant in enumerate(sorted(chance.uniform(1, 8) for _ in range(chance.randint(2, 7))), 1):
        began, ended = instant - chance.random(), instant + chance.random()
        if chance.random() < 0.4:
            first = chance.randrange(len(log))
            story.append(Call("poll", began, ended, "ok", first, log[first : first + chance.randint(1, 3)]))
            continue
        outcome = chance.choice(["ok", "ok", "ok", "info", "info", "fail"])
        if outcome == "info" and chance.random() < 0.5:
            ended = chance.uniform(began, instant)
        story.append(Call("send", began, ended, outcome, len(log), [value]))
        if outcome == "ok" or (outcome == "info" and chance.random() < 0.7):
            log.append(value)
    return story


def change(chance, call):
    match chance.choice(["time", "time", "offset", "result"]):
        case "time":
            call.began = chance.uniform(0, 9)
            call.ended = call.began + chance.random()
        case "offset":
            call.offset = max(0, call.offset + chance.choice([-1, 1]))
        case _ if call.f == "poll":
            call.values[chance.randrange(len(call.values))] = chance.randrange(9)
        case _:
            call.outcome = chance.choice(["ok", "info", "fail"])


def story_of(seed):
    chance = random.Random(seed)
    story = correct_story(chance)
    for _ in range(chance.randrange(3)):
        change(chance, chance.choice(story[1:]))
    return story


def as_sends_and_polls(story):
    timed = []
    for process, call in enumerate(story):
        records = [[offset, value] for offset, value in enumerate(call.values, call.offset)]
        if call.f == "poll":
            asked, told = ["poll"], ["poll", {"x": records}]
        else:
            asked = ["send", "x", call.values[0]]
            told = ["send", "x", records[0]] if call.outcome == "ok" else asked
        timed.append((call.began, {"process": process, "type": "invoke", "f": call.f, "value": [asked]}))
        timed.append((call.ended, {"process": process, "type": call.outcome, "f": call.f, "value": [told]}))
    return [event for _, event in sorted(timed, key=lambda entry: entry[0])]


def as_operations(story):
    """A send that has failed is no operation."""
    position = {time: rank for rank, time in enumerate(sorted(t for call in story for t in (call.began, call.ended)))}
    operations = []
    for index, call in enumerate(story):
        began, ended = position[call.began], position[call.ended]
        if call.f == "poll":
            operations.append(Op(index, "read", call.offset, (tuple(call.values), False), began, ended))
        elif call.outcome == "ok":
            operations.append(Op(index, "append", call.values[0], call.offset, began, ended))
        elif call.outcome == "info":
            operations.append(Op(index, "append", call.values[0], UNKNOWN, began, FOREVER))
    return operations


def verdicts(seed, rules):
    """For many stories: the story, whether it has an order, and the classes by which the rules reject it."""
    for number in range(STORIES):
        story = story_of(f"{seed} {number}")
        forbidden = set(check_history(as_sends_and_polls(story), rules).forbidden) - UNREAD
        yield story, linearizable(Log(), as_operations(story)), forbidden


@pytest.mark.quick("idempotent-0")
@pytest.mark.parametrize("seed", seeds(1, 20))
@pytest.mark.parametrize("rules", ["idempotent", "linearizable-simulation,forbid=unexplained-hole"])
def test_rules_reject_exactly_the_histories_without_an_order(rules, seed):
    reasons = Counter()
    for story, has_order, forbidden in verdicts(seed, rules):
        assert has_order == (not forbidden) == forbidden.isdisjoint(LINEARIZABILITY), (story, forbidden)
        reasons.update(forbidden or ["holds"])
    assert reasons.keys() >= {"holds", *LINEARIZABILITY}
    assert STORIES // 4 < reasons["holds"] < STORIES * 9 // 10


def test_comparison_notices_a_missing_check(monkeypatch):
    monkeypatch.setattr(checker, "CHECKS", [check for check in checker.CHECKS if check is not log_order])
    assert any(not has_order and not forbidden for _, has_order, forbidden in verdicts(0, "idempotent"))
