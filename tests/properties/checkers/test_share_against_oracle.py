"""Compares the checks of share groups with a literal reading of their definitions, on small random histories."""

import random
from collections import Counter
from typing import NamedTuple

from tautolog_checkers import check_history
from tautolog_checkers.kafka import checker
from tautolog_checkers.kafka.checks import share_groups

LIMIT, OFFSETS, SEEDS = 3, range(2), range(300)
CLASSES = {"redelivered", "beyond-delivery-limit", "unfinished"}


class Operation(NamedTuple):
    """A fetch that gets one record for the `deliveries`-th time, or an answer to one record."""

    call: float
    end: float
    outcome: str
    broker: str
    offset: int
    word: str
    deliveries: int


def random_operations(seed):
    chance = random.Random(f"share {seed}")
    return [
        Operation(
            *sorted([chance.random(), chance.random()]),
            chance.choice(["ok", "ok", "ok", "info", "fail"]),
            chance.choice("aab"),
            chance.choice(OFFSETS),
            word,
            chance.randint(1, LIMIT + 1),
        )
        for word in ["fetch", *chance.choices(["fetch", "fetch", "accept", "reject", "release"], k=chance.randrange(9))]
    ]


def events_of(operations):
    for offset in OFFSETS:
        yield {"process": 0, "type": "invoke", "f": "send", "value": [["send", "x", offset]]}
        yield {"process": 0, "type": "ok", "f": "send", "value": [["send", "x", [offset, offset]]]}
    timed = {}
    for process, one in enumerate(operations, 1):
        event = {"process": process, "broker": one.broker, "f": "share-acknowledge"}
        asked = got = [[one.offset, one.word]]
        if one.word == "fetch":
            event |= {"f": "share-fetch", "delivery-limit": LIMIT}
            asked, got = [], [[one.offset, one.offset, one.deliveries]] * (one.outcome == "ok")
        timed[one.call] = event | {"type": "invoke", "value": {"x": asked}}
        timed[one.end] = event | {"type": one.outcome, "value": {"x": got}}
    yield from (timed[time] for time in sorted(timed))
    yield {"process": "cluster", "type": "info", "f": "quiet", "value": {"converged": True}}


def oracle(operations):
    delivered = [one for one in operations if (one.word, one.outcome) == ("fetch", "ok")]
    unknown = sum((one.word, one.outcome) == ("fetch", "info") for one in operations)
    final = [one for one in operations if one.word in {"accept", "reject"} and one.outcome != "fail"]
    counts = Counter()
    for fetch in delivered:
        confirmed = [(one.broker, one.offset) for one in final if one.outcome == "ok" and one.end < fetch.call]
        counts["redelivered"] += (fetch.broker, fetch.offset) in confirmed
        counts["beyond-delivery-limit"] += fetch.deliveries > LIMIT
    for offset in set(OFFSETS) - {one.offset for one in final}:
        used = max((one.deliveries for one in delivered if one.offset == offset), default=0)
        counts["unfinished"] += used + unknown < LIMIT
    return counts


def wrong_classes(seed):
    operations = random_operations(seed)
    got, wanted = check_history(list(events_of(operations))).anomalies, oracle(operations)
    return {name for name in CLASSES if got.get(name, 0) != wanted[name]}


def test_anomaly_counts_equal_the_oracle():
    assert [seed for seed in SEEDS if wrong_classes(seed)] == []


def test_missing_check_is_found_in_every_class(monkeypatch):
    monkeypatch.setattr(checker, "CHECKS", tuple(other for other in checker.CHECKS if other is not share_groups))
    assert set().union(*map(wrong_classes, SEEDS)) == CLASSES
