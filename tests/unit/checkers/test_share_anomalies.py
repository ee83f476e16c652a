"""The checks of share groups find their anomalies, and allow the histories that are almost the same."""

import pytest

from tautolog_checkers import check_history
from tautolog_checkers.history.problems import HistoryError


def operation(process, f, asked, value, ended="ok", **fields):
    return [
        {"process": process, "type": "invoke", "f": f, "value": asked, **fields},
        {"process": process, "type": ended, "f": f, "value": value},
    ]


def fetch(*rows, **fields):
    return operation(1, "share-fetch", {"x": []}, {"x": list(rows)}, **{"delivery-limit": 2}, **fields)


def answer(word, **fields):
    return operation(2, "share-acknowledge", {"x": [[0, word]]}, {"x": [[0, word]]}, **fields)


SENT = operation(0, "send", [["send", "x", "a"]], [["send", "x", [0, "a"]]])
END = [{"process": "cluster", "type": "info", "f": "quiet", "value": {"converged": True}}]
AGAIN = fetch([0, "a", 2])


@pytest.mark.parametrize(
    ("events", "found"),
    [
        (answer("accept"), ""),
        (answer("accept") + AGAIN, "redelivered"),
        (answer("reject") + AGAIN, "redelivered"),
        (answer("release") + AGAIN, ""),
        (answer("accept", ended="info") + AGAIN, ""),
        (answer("accept", ended="fail") + AGAIN, ""),
        (answer("accept", broker="other") + AGAIN, ""),
        (answer("accept", group="other") + AGAIN, ""),
        ([AGAIN[0], *answer("accept"), AGAIN[1]], ""),
        (fetch([0, "a", 3]), "beyond-delivery-limit"),
        (fetch([0, "b", 2]), "corrupt-payload"),
        (answer("release"), "unfinished"),
        (answer("accept", ended="fail"), "unfinished"),
        (fetch(ended="info"), ""),
    ],
)
def test_events_after_the_first_delivery(events, found):
    assert " ".join(check_history(SENT + fetch([0, "a", 1]) + events + END).forbidden) == found


@pytest.mark.parametrize("events", [fetch([0, "a"]), fetch(["0", "a", 1]), answer("keep")])
def test_wrong_shape_is_refused(events):
    with pytest.raises(HistoryError, match="offset"):
        check_history(events)
