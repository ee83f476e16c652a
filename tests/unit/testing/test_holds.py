"""`assert_holds`: it passes only if the checkers say that the history holds."""

import re
from pathlib import Path

import pytest

from tautolog.history.clients import History
from tautolog.testing import assert_holds


def events(*polled):
    """Two acknowledged records, and a consumer that polls some of them."""
    sends = [["send", "orders-0", [0, "apples"]], ["send", "orders-0", [1, "pears"]]]
    return [
        {
            "process": 1,
            "type": "invoke",
            "f": "send",
            "value": [["send", "orders-0", value] for value in ("apples", "pears")],
        },
        {"process": 1, "type": "ok", "f": "send", "value": sends},
        {"process": 2, "type": "invoke", "f": "poll", "value": [["poll"]]},
        {"process": 2, "type": "ok", "f": "poll", "value": [["poll", {"orders-0": list(polled)}]]},
    ]


def test_a_history_that_holds_passes():
    assert_holds(events([0, "apples"], [1, "pears"]))


def test_the_message_names_the_guarantee_the_records_and_the_picture():
    with pytest.raises(AssertionError) as raised:
        assert_holds(events([1, "pears"]))
    message = str(raised.value)
    assert message.startswith(
        "broken guarantee: a consumer that has read past a written record has also read that record"
    )
    assert "apples was written to orders-0 and never read" in message
    picture = Path(re.search("picture: (.+)", message)[1])
    assert "lost-write" in picture.read_text(encoding="utf-8")
    assert picture.with_suffix(".jsonl").exists()


def test_rules_say_what_is_forbidden():
    assert_holds(events([1, "pears"]), rules="default,allow=lost-write+unseen")


def test_an_empty_history_proves_nothing():
    with pytest.raises(AssertionError, match="inconclusive: no operations"):
        assert_holds([])


def test_history_that_lacks_a_client_holds_only_on_request():
    history = History(None, [], list, unrecorded=lambda: ["the clients of the program shop"])
    recorded = [*events([0, "apples"], [1, "pears"]), *history]
    with pytest.raises(AssertionError, match=r"(?s)does not record the clients of the program shop.*partial=True"):
        assert_holds(recorded)
    assert_holds(recorded, partial=True)
