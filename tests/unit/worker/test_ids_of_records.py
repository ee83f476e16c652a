"""The ids by which a receiver drops the records that a later run has sent again. A wrong match would drop a message."""

from __future__ import annotations

import pytest

from tautolog.worker import Message
from tautolog.worker.message import checked_record
from tautolog.worker.sending.sending import add_ids


def ids(values=(b"1",), *, group="shop", topic="invoices", key=None, headers=(), **message):
    records = [checked_record(topic, value, key, headers, None) for value in values]
    cause = Message("orders", **{"value": b"order", **message})
    cause.id = message.get("offset", "from a header")
    add_ids(records, group, [cause])
    return [dict(one.fields["headers"])["tautolog.id"] for one in records]


def test_later_run_gives_its_records_the_same_ids_in_any_order():
    first = ids([b"1", b"2", b"1"])
    assert len(set(first)) == 3
    assert set(ids([b"2", b"1", b"1"])) == set(first)


@pytest.mark.parametrize(
    "other",
    [{"group": "other"}, {"topic": "mails"}, {"key": b""}, {"values": [b"2"]}, {"offset": 1}, {"value": b"other"}],
    ids=str,
)
def test_other_record_or_other_cause_has_another_id(other):
    assert ids(**other) != ids()


def test_id_that_the_handler_has_chosen_stays():
    assert ids(headers=[("tautolog.id", b"invoice-7")]) == [b"invoice-7"]
