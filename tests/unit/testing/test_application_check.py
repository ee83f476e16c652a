"""When the check of an application passes, waits and fails."""

from __future__ import annotations

import sqlite3
from collections import Counter
from contextlib import closing

import pytest

from tautolog.history.consumption import Event
from tautolog.testing.application.check import Check, Duplicated, Lost, Reordered, Unexpected, Unfinished
from tautolog.testing.last_read import as_record

TIMEOUT, SETTLE = 30, 2


def topic(*keys, values="abcdef"):
    pairs = enumerate(zip(keys, values, strict=False))
    return [as_record("orders", 0, 0, offset, 0, 0, key, value.encode(), []) for offset, (key, value) in pairs]


SAME_KEY, OTHER_KEYS, NO_KEYS = topic(b"k", b"k", b"k"), topic(b"k", b"l", b"m"), topic(None, None, None)
GOT = Event(0, "run 1", "delivered", "", "orders", 0, 0, 3)
ENDED = Event(0, "run 1", "ended", "ends")


def commit(offset, group="billing"):
    return Event(0, "run 1", "committed", group, "orders", 0, end=offset)


def verdict(records, results, events=(), allow=(), how=None):
    """The verdict if nothing changes, and its second."""
    check = Check("orders", how, allow, TIMEOUT, SETTLE)
    check.add(events)
    for second in range(2 * TIMEOUT):
        try:
            if check.look(second, results, records):
                return "passes", second
        except AssertionError as error:
            return type(error), second
    return None


@pytest.mark.parametrize(
    ("records", "results", "events", "allow", "expected"),
    [
        (SAME_KEY, "abc", [commit(3)], (), ("passes", 0)),
        (SAME_KEY, "abc", [], (), ("passes", SETTLE)),
        (SAME_KEY, "abc", [commit(2)], (), ("passes", TIMEOUT)),  # c can come again
        (SAME_KEY, "ac", [GOT, commit(3)], (), (Lost, SETTLE)),
        (SAME_KEY, "ac", [GOT], (), (Lost, TIMEOUT + 1)),
        (SAME_KEY, "ac", [GOT, commit(3)], "reordering", (Lost, TIMEOUT + 1)),  # b may wait for a retry
        (OTHER_KEYS, "ac", [GOT, commit(3)], (), (Lost, TIMEOUT + 1)),
        (SAME_KEY, "ab", [GOT, commit(3), ENDED], (), (Lost, TIMEOUT + 1)),
        (SAME_KEY, "", [commit(3)], (), (Lost, TIMEOUT + 1)),  # the group has begun at the end
        (SAME_KEY, "ab", [GOT, commit(3)], (), (Unfinished, TIMEOUT)),  # run 1 may still work on c
        (SAME_KEY, "ab", [GOT, commit(2), ENDED], (), (Unfinished, TIMEOUT)),
        (SAME_KEY, "ab", [GOT, commit(2), commit(3, "other"), ENDED], (), (Unfinished, TIMEOUT)),
        (SAME_KEY, "ac", [commit(3)], "loss", ("passes", SETTLE)),
        (SAME_KEY, "", [commit(3)], "loss", (Unfinished, TIMEOUT)),
        (SAME_KEY, "abcbc", [commit(3)], (), (Duplicated, 1)),
        (SAME_KEY, "abcbc", [], "duplicates", ("passes", 0)),
        (SAME_KEY, "acb", [commit(3)], (), (Reordered, 1)),
        (SAME_KEY, "acb", [commit(3)], "reordering", ("passes", 0)),
        (OTHER_KEYS, "cba", [commit(3)], (), ("passes", 0)),
        (NO_KEYS, "cba", [commit(3)], (), ("passes", 0)),
        (SAME_KEY, "abcx", [commit(3)], (), (Unexpected, SETTLE)),
        (topic(b"k", b"k", b"k", values="aba"), "ab", [commit(3)], (), ("passes", 0)),
        (topic(b"k", b"k", b"k", values="aba"), "aba", [commit(3)], (), (Duplicated, 1)),
        ([], "", [], (), (Unfinished, TIMEOUT)),
    ],
)
def test_verdict(records, results, events, allow, expected):
    assert verdict(records, list(results), events, allow) == expected


def test_record_that_a_producer_has_sent_again_is_named_as_such():
    check, records = Check("orders", None, (), TIMEOUT, SETTLE), topic(None, None, values="aa")
    check.look(0, ["a", "a"], records)
    with pytest.raises(Duplicated, match=r"(?s)offset 0 of partition 0 and offset 1 .*a producer has sent it again"):
        check.look(1, ["a", "a"], records)


def test_line_that_is_half_written_is_no_duplicate():
    check, records = Check("orders", None, (), TIMEOUT, SETTLE), topic(None, None, values=["1", "12"])
    check.add([commit(2)])
    assert not check.look(0, "1\n1", records)
    assert check.look(1, "1\n12\n", records)


def test_ids_come_from_a_field_or_a_function():
    records = topic(None, None, values=['{"id": 7}', '{"id": null}'])
    assert verdict(records, [(7,)], how="id")[0] == "passes"
    assert verdict(records, records, how="id")[0] == "passes"
    assert verdict(records, [b"0", "1"], how=lambda record: record.offset)[0] == "passes"
    with pytest.raises(ValueError, match="is no JSON object with this field"):
        verdict(records, [], how="order")


def test_results_without_an_order_are_refused_unless_it_does_not_matter():
    with pytest.raises(TypeError, match="a set, which has no order"):
        verdict(SAME_KEY, set("abc"))
    assert verdict(SAME_KEY, set("abc"), allow="reordering")[0] == "passes"
    with pytest.raises(TypeError, match="returned None"):
        verdict(SAME_KEY, None)


def test_counts_by_id_are_refused_because_their_keys_hide_a_duplicate():
    with pytest.raises(TypeError, match="a Counter, which cannot show a duplicate"):
        verdict(SAME_KEY, Counter("abcc"))


def test_row_that_is_no_tuple_is_an_id():
    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        assert verdict(SAME_KEY, database.execute("VALUES ('a'), ('b'), ('c')").fetchall())[0] == "passes"


def test_results_in_two_partitions_are_not_said_to_be_processed_in_the_wrong_order():
    first, second, third = SAME_KEY
    check, results = Check("orders", None, (), TIMEOUT, SETTLE), [second, third, first._replace(partition=1)]
    check.look(0, results, SAME_KEY)
    with pytest.raises(Reordered, match=r"'a' has its result in another partition than 'c'"):
        check.look(1, results, SAME_KEY)


def test_reordering_names_unsorted_results_as_a_cause():
    check = Check("orders", None, (), TIMEOUT, SETTLE)
    check.look(0, list("acb"), SAME_KEY)
    with pytest.raises(Reordered, match="lists the results in the order of processing"):
        check.look(1, list("acb"), SAME_KEY)


def test_error_of_the_results_is_raised_when_waiting_does_not_help():
    check = Check("orders", None, (), TIMEOUT, SETTLE)
    check.failed_to_read(0, OSError("locked"))
    with pytest.raises(NameError):
        check.failed_to_read(1, NameError())
    with pytest.raises(OSError, match="locked"):
        check.failed_to_read(TIMEOUT, OSError("locked"))
