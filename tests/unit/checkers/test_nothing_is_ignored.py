"""A checker ignores nothing that the user has recorded: each result, time and key is used or refused."""

import re

import pytest
from click.testing import CliRunner

from tautolog.cli.testing.check import check
from tautolog_checkers import check_history
from tautolog_checkers.files import Options, check_file
from tautolog_checkers.history.events import as_history
from tautolog_checkers.history.formats import WRITERS
from tautolog_checkers.history.problems import HistoryError
from tautolog_checkers.report.page_data import Report


def op(f, asked=None, told=None, process=0, kind="ok", during=None, **fields):
    events = [
        {"process": process, "type": "invoke", "f": f, "value": asked, **fields},
        {"process": process, "type": kind, "f": f, "value": told, **fields},
    ]
    for event, time in zip(events, during or (), strict=False):
        event["time"] = time
    return events


def verdict(events, **options):
    try:
        return str(check_history(events, **options).outcome)
    except HistoryError as error:
        return f"refused: {error}"


def with_field(events, **fields):
    """The operation with more fields in its completion."""
    return [events[0], events[1] | fields]


WRITE = op("write", 1, 1)
RESULTS = {
    "lost update": (op("increment", None, 1) + op("increment", None, 1), "violated"),
    "new values": (op("increment", None, 1) + op("add", 5, 6) + op("decrement", None, 5), "holds"),
    "new value like the argument": (op("add", 2, 2) + op("add", 1, 3) + op("add", 1, 1) + op("increment"), "violated"),
    "old values": (op("increment", None, 0) + op("increment", None, 1), "refused: .* returns the old value"),
    "repeated amounts": (op("add", 1, 1) + op("add", 1, 1) + op("read", None, 2), "holds"),
    "element is new": (op("add", "a", True) + op("read", None, ["a"]), "refused: history:2: .* completion of add"),
    "removed count": (op("remove", "a", 0), "refused: .* completion of remove"),
    "held lock": (op("acquire", None, True) + op("acquire", None, False) + op("release", None, True), "holds"),
    "free lock is denied": (op("acquire", None, False), "violated"),
    "observed failure of a lock": (with_field(op("acquire", kind="fail"), failed="observed"), "violated"),
    "observed failure of a queue": (with_field(op("enqueue", 1, kind="fail"), failed="observed"), "refused: .* why"),
    "fencing token": (op("acquire", None, 7), "refused: .* completion of acquire"),
    "full queue": (op("enqueue", 0, False), "refused: .* completion of enqueue"),
    "write returns the old value": (WRITE + op("write", 2, 1), "refused: history:4: .* completion of write"),
    "write returns OK": (op("write", 1, "OK") + op("read", None, 1), "holds"),
    "cas returns a number": (WRITE + op("cas", [3, 2], 0), "refused: .* completion of cas"),
    "cas repeats its argument": (WRITE + op("cas", [1, 2], [1, 2]) + op("read", None, 2), "holds"),
    "append returns the length": (op("put", "a", key=1) + op("append", "b", 2, key=1), "refused: .* of append"),
    "object as a value": (op("put", {"a": 1}, key=1) + op("get", None, {"a": 2}, key=1), "violated"),
    "result beside the value": (WRITE + op("cas", [1, 2], [1, 2], result=False), 'refused: .* False in "result"'),
    "read beside the value": (op("read", result=7) + WRITE, 'refused: .* 7 in "result"'),
    "poll beside the value": (op("poll", [["poll"]], [["poll"]], output={"x": [[0, 1]]}), 'refused: .* in "output"'),
    "same result twice": (WRITE + with_field(op("read", None, 1), result=1), "holds"),
    "effects return OK": (op("effect", "a", "OK") + op("effect", "b", "OK"), "holds"),
}
KEYS = {
    "another name": (op("write", 1, register="x") + op("read", None, 1, register="y"), 'refused: .* "register" looks'),
    "one value": (op("write", 1, register="x") + op("read", None, 1, register="x"), "holds"),
    "one object": (op("write", 1, name="a", key=None) + op("read", None, 1, name="b", key=None), "holds"),
    "ids of operations": (op("write", 1, id=1) + op("read", None, 1, id=2), "holds"),
    "ids of objects": (op("write", 1, id=1) + op("read", None, 1, id=2) * 2, 'refused: .* "id" looks'),
    "nodes": (op("write", 1, node="n1") + op("read", node="n2"), "violated"),
    "only in the completion": (WRITE + with_field(op("read", None, 1), key="y"), 'refused: .* the same "key"'),
    "register of pairs": (op("write", [1, 2]) + op("write", [3, 4]) + op("read", None, [1, 2]), "violated"),
    "read of another key": (op("write", [1, 2]) + op("read", [3, None], [1, 2]), r"refused: .* \[key, value\]"),
}


@pytest.mark.parametrize("name", RESULTS | KEYS)
def test_result_or_key_is_checked_or_refused(name):
    events, expected = (RESULTS | KEYS)[name]
    assert re.match(expected, verdict(events))


@pytest.mark.parametrize(("last_read", "expected"), [(1, "holds"), (3, "violated")])
def test_independent_keys_of_jepsen_are_separate_objects(last_read, expected):
    events = op("write", [0, 3], [0, 3]) + op("write", [1, 4], [1, 4]) + op("cas", [0, [3, 1]], [0, [3, 1]])
    events += op("read", [1, None], [1, 4]) + op("read", [0, None], [0, last_read]) + op("read", [0, None], kind="info")
    checked = check_history(events)
    assert checked.as_json()["partitions"] == {"0": expected, "1": "holds"}
    assert Report(as_history(events), checked).operations[0].invoked.extra == {"key": 0}


def test_own_model_gets_the_pairs_as_they_are():
    class Pairs:
        def step(self, state, op):
            assert op.argument == ("list", 0, None)

    assert verdict(op("read", [0, None]), model=Pairs) == "holds"


TIMED_WRITE = op("write", 1, 1, process=1, during=(1000, 1010))


@pytest.mark.parametrize("unit", [1, 10**6])
@pytest.mark.parametrize(
    ("read", "during", "by_time", "by_lines"),
    [
        (None, (2000, 2010), "violated", "holds"),
        (1, (2000, 2010), "holds", "violated"),
        (1, (1002, 1005), "holds", "violated"),
        (1, (990, 1000), "holds", "violated"),
    ],
    ids=["stale", "correct", "during the write", "at one tick"],
)
def test_joined_files_are_ordered_by_time(read, during, by_time, by_lines, unit):
    late = op("read", None, 1, process=1, during=(3000, 3010))
    events = op("read", None, read, during=during) + TIMED_WRITE + late + op("read", None, 1, 2, during=(2500, 2510))
    events = [event | {"time": event["time"] * unit} for event in events]
    assert (verdict(events), verdict(events, ignore_times=True)) == (by_time, by_lines)


def test_jitter_does_not_hide_a_stale_read():
    events = op("write", 1, 1, during=(0, 5_000_000)) + op("read", process=1, during=(4_990_000, 9_000_000))
    checked = check_history(events)
    assert (str(checked.outcome), checked.order) == ("violated", "lines")


def test_index_orders_a_history_without_times():
    events = [
        event | {"index": index} for event, index in zip(op("read", process=1) + WRITE, (2, 3, 0, 1), strict=True)
    ]
    assert verdict(events) == "violated"


@pytest.mark.parametrize(
    ("first", "words"),
    [
        (op("read", process=1, during=(2000, 2010)), ":3: the time of process 1 goes back from 2010 to 1000"),
        (op("read", during=(2000, 2010)) + op("read", process=2), ":3: this event has no time"),
    ],
)
def test_times_that_give_no_order_are_refused(first, words):
    assert words in verdict(first + TIMED_WRITE)
    assert verdict(first + TIMED_WRITE, ignore_times=True) == "holds"


def test_page_has_the_order_of_the_check():
    kill = {"process": "nemesis", "type": "info", "f": "kill", "time": 1500}
    history = as_history([*op("read", during=(2000, 2010)), *TIMED_WRITE, kill])
    report = Report(history, check_history(history))
    assert [event.f for event in report.history] == ["write", "write", "kill", "read", "read"]


@pytest.mark.parametrize("suffix", WRITERS)
def test_command_uses_the_times_in_each_format_and_says_so(suffix, tmp_path):
    nothing = {"from": 0, "values": [], "end": True}
    events = op("read", {"from": 0}, nothing, during=(2000, 2010)) + op("append", 5, [0, 5], 1, during=(1000, 1010))
    path = tmp_path / f"history{suffix}"
    WRITERS[suffix](as_history(events), path)
    result = CliRunner().invoke(check, [str(path)], standalone_mode=False)
    assert (result.return_value, "ordered by time" in result.output) == (1, True)
    assert CliRunner().invoke(check, [str(path), "--ignore-times"], standalone_mode=False).return_value == 0


SEND, POLL = [["send", "x", 1]], [["poll"]]
WITHOUT_SUCCESS = {
    "register fails": op("write", 1, kind="fail") + op("read", kind="fail"),
    "register times out": op("write", 1, kind="info") + op("read", process=1, kind="info"),
    "log has no completions": op("append", 1)[:1] + op("read", {"from": 0}, process=1)[:1],
    "kafka fails": op("send", SEND, kind="fail") + op("poll", POLL, kind="fail"),
    "kafka has a wrong port": op("send", SEND, kind="info")
    + op("subscribe", ["x"], process=1)
    + op("poll", POLL, POLL),
    "a member joins, and each send fails": op("send", SEND, kind="fail") + op("assigned", ["x"], process=1),
    "a worker joins, and each handler fails": op("assigned", ["x"]) + op("process", ["x", 0], kind="fail"),
    "a worker commits, and handles nothing": [
        {"process": "cluster", "type": "info", "f": "guarantee", "value": "at-least-once"},
        *op("assigned", ["x"]),
        *op("commit", {"x": 5}),
    ],
}


@pytest.mark.parametrize("name", WITHOUT_SUCCESS)
def test_history_without_a_success_is_unknown(name, tmp_path):
    WRITERS[".packed"](as_history(WITHOUT_SUCCESS[name]), tmp_path / "history")
    checked = check_file(tmp_path / "history", Options()).verdict
    assert (checked.exit_code, checked.reason) == (2, "no operation has succeeded with anything to check")


def worked(processed, mails="", group="billing"):
    events = op("send", [["send", "x", value] for value in "ab"], [["send", "x", [0, "a"]], ["send", "x", [1, "b"]]])
    events += op("poll", POLL, [["poll", {"x": [[0, "a"], [1, "b"]]}]])
    for offset in processed:
        events += op("process", ["x", offset], group=group) + op("commit", {"x": offset + 1}, group=group)
    return events + [event for mail in mails for event in op("effect", mail)]


def guarantee(name, group="billing"):
    return [{"process": "cluster", "type": "info", "f": "guarantee", "value": name, "group": group}]


@pytest.mark.parametrize("rules", [None, "default", "idempotent", "default,allow=G2"])
def test_events_of_a_worker_are_checked_without_rules_for_it(rules):
    assert check_history(worked([0, 1, 1], "ab"), rules).holds
    assert check_history(worked([1]), rules).forbidden == ("unprocessed",)
    twice = check_history(worked([0, 1], "aa"), rules)
    assert twice.forbidden == ("effect-applied-twice",)
    assert "--rules worker=" in twice.advice


def test_guarantee_in_the_history_is_the_default_of_the_rules():
    again = worked([0, 1, 1], "aa")
    assert check_history(guarantee("at-least-once") + again).holds
    exactly_once = check_history(guarantee("exactly-once") + again)
    assert (exactly_once.forbidden, exactly_once.advice) == (("consumed-twice", "effect-applied-twice"), "")
    assert check_history(guarantee("exactly-once") + again, "worker=at-least-once").holds
    assert "expected the guarantee" in verdict(guarantee("twice") + again)


def test_each_group_keeps_its_own_guarantee():
    named = guarantee("at-least-once", "mail") + guarantee("exactly-once", "billing")
    assert check_history(named + worked([0, 1, 1], group="mail")).holds
    assert check_history(named + worked([0, 1, 1], group="billing")).forbidden == ("consumed-twice",)
    assert check_history(named + worked([0, 1, 1], group="mail"), "worker=exactly-once").forbidden


def test_record_that_is_delivered_again_may_have_another_outcome():
    first = op("process", ["x", 0], group="billing")
    second = op("dead-letter", ["x", 0], process=1, group="billing")
    takeover = op("assigned", ["x"], process=1, group="billing")
    assert check_history(guarantee("at-least-once") + first + takeover + second).holds
    for name, events in ("at-least-once", takeover + first + second), ("exactly-once", first + takeover + second):
        assert check_history(guarantee(name) + events).forbidden == ("processed-and-dead-lettered",)


def test_takeover_explains_no_dead_letter_that_was_begun_before_it():
    processed = op("process", ["x", 0], group="billing")
    begin, end = op("dead-letter", ["x", 0], process=1, group="billing")
    takeover = op("assigned", ["x"], process=2, group="billing") + op(
        "dead-letter", ["x", 0], process=2, group="billing"
    )
    events = [*guarantee("at-least-once"), *processed, begin, *takeover, end]
    assert check_history(events).forbidden == ("processed-and-dead-lettered",)
