"""Each sentence, label and refusal says what the history says, also where records differ only in their type or share an offset."""

import html
import re

import pytest

from tautolog_checkers import check_history
from tautolog_checkers.history.events import as_history
from tautolog_checkers.history.problems import HistoryError
from tautolog_checkers.report.page import render_page
from tautolog_checkers.report.page_data import CLAIMS, Report, page_data

LAST_READ = [{"process": "cluster", "type": "info", "f": "final-read", "value": {"process": 9}}]


def call(process, f, asked, told, ending="ok", **fields):
    return [
        {"process": process, "type": "invoke", "f": f, "value": asked},
        {"process": process, "type": ending, "f": f, "value": told, **fields},
    ]


def send(*records, key="a", ending="ok"):
    asked = [["send", key, [None, value]] for _, value in records]
    return call(0, "send", asked, [["send", key, list(record)] for record in records], ending)


def poll(*records, ending="ok", **fields):
    return call(9, "poll", [["poll"]], [["poll", {"a": list(map(list, records))}]], ending, **fields)


def sentence(events, name):
    return check_history(events).examples[name][0].text


def page_text(events):
    history = as_history(events)
    return html.unescape(re.sub(r"(?s)<script.*?</script>", "", render_page(history, check_history(history))))


def labels(events, offset):
    """What the drawing writes at this offset of the first partition, for each operation by its number. It is `valueOf` of the script."""
    history = as_history(events)
    report = Report(history, check_history(history))
    scene = page_data(report)
    partition = scene["partitions"][0]
    offsets = [first + number for first, many in partition["offsets"] for number in range(many)]
    shared = dict(zip(offsets, partition["values"], strict=True))[offset]
    claims = [scene["claims"].get(str(number), ()) for number in range(len(report.operations))]
    return [next((value for key, at, value in own if (key, at) == (0, offset)), shared) for own in claims]


@pytest.mark.parametrize(
    ("sent", "found", "words"),
    [
        (1, "1", '1 was acknowledged at offset 0 of a, but the last read found "1" there'),
        ({"id": 7}, None, '{"id": 7} was acknowledged at offset 0 of a, but the last read found null there'),
        (1.5, "nothing", '1.5 was acknowledged at offset 0 of a, but the last read found "nothing" there'),
    ],
)
def test_sentence_shows_a_record_as_the_history_has_it(sent, found, words):
    assert sentence(send((0, sent)) + poll((0, found)) + LAST_READ, "vanished") == words


def test_record_with_the_text_nothing_can_vanish():
    assert sentence(send((0, "nothing")) + poll() + LAST_READ, "vanished").endswith("found nothing there")


def test_lost_record_is_not_named_as_the_one_that_was_read():
    events = send((0, 1), (1, 2)) + send((1, 3)) + poll((1, 3))
    assert [one.text for one in check_history(events).examples["lost-write"]] == [
        "1 was written to a and never read, but the later record 3 was read",
        "2 was written to a and never read, but 3 was read at its offset",
    ]


def test_records_are_not_unseen_because_a_failure_has_ended_the_simulation():
    run = [{"process": "cluster", "type": "info", "f": "run", "value": {"seed": 0}}]
    failed = [{"process": "broker-1", "type": "info", "f": "failed", "value": "why"}]
    quiet = [{"process": "cluster", "type": "info", "f": "quiet", "value": {"converged": True}}]
    unread = send((0, 1), (1, 2)) + poll((0, 1))
    assert list(check_history(run + unread + failed).forbidden) == ["broker-failed"]
    assert "unseen" in check_history(run + unread + quiet + failed).anomalies
    assert "unseen" in check_history(failed + unread).anomalies  # a real cluster goes on


def test_record_of_a_failed_poll_was_polled():
    assert sentence(send((0, 1)) + poll((0, 1), ending="fail"), "unseen").endswith("is in no successful poll")


def test_record_that_a_worker_has_processed_was_read():
    events = send((0, 1), (1, 2)) + call(1, "process", ["a", 0], ["a", 0]) + poll((1, 2))
    assert sentence(events, "lost-write").startswith("1 was written to a and is in no successful poll, but")


def test_record_that_has_only_moved_is_not_called_lost():
    assert "Lost:" not in page_text(send((0, 1)) + poll((1, 1)) + LAST_READ)


def test_record_is_not_called_lost_if_the_run_has_ended_before_it_was_read():
    assert "Lost:" in page_text(send((0, 1)))
    assert "Lost:" not in page_text(
        [*send((0, 1)), {"process": "broker-1", "type": "info", "f": "failed", "value": "bug"}]
    )


def test_lost_records_are_counted_also_if_their_offsets_were_acknowledged_again():
    reader = [{**event, "process": 8} for event in poll((0, 1), (1, 2), (2, 3))]
    events = send((0, 1), (1, 2), (2, 3)) + reader + send((0, 4), (1, 5)) + poll((0, 4), (1, 5)) + LAST_READ
    assert "Lost: 3 records were written, but missing in the last read, for example 1 in a." in page_text(events)


def test_last_read_is_not_drawn_with_the_lost_record_among_many():
    many = range(CLAIMS + 50)
    lost, others = [(n, 3000 + n) for n in many], [(n, 4000 + n) for n in many]
    events = send(*lost) + send(*others[:-1]) + send(others[-1], ending="info") + poll(*others) + LAST_READ
    last = many[-1]
    first_send, *_, last_read = labels(events, last)
    assert (first_send, last_read) == (3000 + last, 4000 + last)
    assert labels(events, last - 1)[-1] in {None, 4000 + last - 1}


def test_failed_send_is_not_drawn_with_the_record_that_got_its_offset():
    assert labels(send((0, 1), ending="fail") + send((0, 2)) + poll((0, 2)), 0)[0] != 2


@pytest.mark.parametrize(("value", "label"), [(2**53 + 1, "9007199254740993"), ({"id": 7}, '{"id":7}')])
def test_label_is_the_record(value, label):
    assert labels(send((0, value)) + poll((0, value)), 0) == [label, label]


@pytest.mark.parametrize(
    ("events", "found"),
    [
        (poll(("1", "pears")), "as offset, found the text '1'"),
        ([{**send((0, 1))[0], "time": "5"}], "\"time\", found the text '5'"),
        ([{**send((0, 1))[0], "index": ""}], "\"index\", found the text ''"),
        ([{**send((0, 1))[0], "process": True}], '"process", found true'),
        (send((0, 1)) + call(1, "assign", "[1]", "[1]"), "a list of keys, found the text '[1]'"),
        (send((0, 1)) + call(1, "process", ["a", "0"], None), "found ['a', '0']"),
        (call(0, "add", "1", "1"), "a whole number, found the text '1'"),
    ],
)
def test_refusal_shows_the_value_with_its_type(events, found):
    with pytest.raises(HistoryError, match=f"{re.escape(found)}$"):
        check_history(events, model="counter" if events[0]["f"] == "add" else None)


def test_number_in_quotes_does_not_switch_a_check_off():
    events = send((0, 1)) + poll((0, 1), **{"last-stable-offset": {"a": "0"}})
    assert "read-beyond-lso" in check_history(events).anomalies
