"""The records that a handler sends with the guarantee "transactional"."""

from __future__ import annotations

import pytest

from tautolog.worker.message import Outbox


@pytest.mark.parametrize("header", [("source", "shop"), (b"source", b"shop"), ("source", 5)])
def test_wrong_header_fails_in_the_handler(header):
    outbox = Outbox()
    with pytest.raises(TypeError, match="a header"):
        outbox.send("invoices", b"1", headers=(header,))
    assert outbox.records == []


@pytest.mark.parametrize("topic", ["", "..", "new invoices", "x" * 250])
def test_impossible_topic_fails_in_the_handler(topic):
    with pytest.raises(ValueError, match="not a valid topic name"):
        Outbox().send(topic, b"1")
