"""The drill of the ids that records get. A receiver skips a record whose id it knows, so a wrong match loses a message.

* A repeated run gives the same ids. Any other group, cause, topic, key or value gives another one, and so does an equal second record.
* The handler's own id stays. An id that it has copied from a message never reaches the topic in which that id counts.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from support.drills.expecting import expect
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.worker.handling import dead_letters
from tautolog.worker.message import Message, Origin, checked_record
from tautolog.worker.sending.sending import add_ids, remove_copied_ids
from tautolog.worker.store import DeadLetter, Form

_same = partial(expect, guarantee=Guarantee.OUTBOX)
_ID, _ID_TOPIC = "tautolog.id", "tautolog.id.topic"
_CHOICES: Final[dict[str, list[Any]]] = {
    "group": ["shop", "billing"],
    "source": ["orders", "refunds"],
    "first id": ["1", "2"],
    "last id": ["3", "4"],
    "content of the message": [(b"a", b"b"), (b"ab", b""), (b"c", b"b"), (b"a", b"c")],
    "target": ["invoices", "mails"],
    "content of the record": [(b"a", b"b"), (b"ab", b""), (b"ab", None), (None, b"b"), (b"", b"b")],
}


def drill_record_ids(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    _dead_letter(stream)
    run = {name: stream.pick(values) for name, values in _CHOICES.items()}
    ids = _ids(*run.values())
    for name, values in _CHOICES.items():
        found = ids.union(*(_ids(*(run | {name: value}).values()) for value in values))
        _same(f"the number of ids of two records in runs that differ in the {name}", len(found), 2 * len(values))
    copied = ((_ID, b"copied"), (_ID_TOPIC, b"earlier"), ("tautolog.redriven", b"orders.dead:0:0"))
    causes = [Message("orders"), Message("orders")]
    causes.insert(stream.below(3), Message("orders", headers=copied))
    records = [checked_record("mails", b"", None, one, None) for one in ([(_ID, b"own")], [("a", b""), *copied])]
    add_ids(records, "shop", causes)
    own, new = (one.fields["headers"] for one in records)
    _same("the headers with an own id", own, [(_ID, b"own")])
    _same(
        "the headers beside a new id",
        [one for one in new if one[0] != _ID or one in copied],
        [("a", b""), (_ID_TOPIC, b"mails")],
    )
    records = [checked_record(topic, b"", None, copied, None) for topic in ("orders", "earlier", "mails")]
    remove_copied_ids(records, "orders", causes)
    _same(
        "the list of the topics that get a copied id",
        [one.topic for one in records if copied[0] in one.fields["headers"]],
        ["mails"],
    )


def _ids(group: str, source: str, first: str, last: str, cause: Any, target: str, content: Any) -> set[bytes]:
    causes = [Message(source, 0, offset, *cause) for offset in range(2)]
    causes[0].id, causes[1].id = first, last
    records = [checked_record(target, content[1], content[0], (), None) for _ in range(2)]
    add_ids(records, group, causes)
    return {dict(one.fields["headers"])[_ID] for one in records}


def _dead_letter(stream: Stream) -> None:
    """A message that fails again after its redrive must not keep the headers of the first time."""
    old = [_ID, _ID_TOPIC, "tautolog.redriven.group", "tautolog.original", "tautolog.omitted", "__dlq.errors.sha256"]
    message = Message(
        "orders", 1, 5, headers=(("own", b""), *((name, b"old") for name in [*old, "tautolog.timestamp"]))
    )
    message.origin, message.first_timestamp, form = Origin("topic", 9), 7, stream.pick(list(Form))
    found = dead_letters.headers(message, DeadLetter("orders.dead", 1, "why", form), "shop")
    _same("the old headers of a dead letter", [name for name, value in found if value == b"old"], [])
    wanted = {_ID: b"topic:1:9", "__dlq.errors.offset": b"9", "own": None if form == Form.PLACE_ONLY else b""}
    _same("the headers of a delayed dead letter", {name: dict(found).get(name) for name in wanted}, wanted)
