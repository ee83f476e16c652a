"""The drill of the ids that records get. A receiver skips a record whose id it knows, so a wrong match loses a message.

* A repeated run gives the same ids. Any other group, cause, topic, key or value gives another one, and so does an equal second record.
* The handler's own id stays. An id that it has copied from a message never reaches the topic in which that id counts.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from tautolog.campaign.swarm.drills.expecting import expect
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.worker.message import Message, checked_record
from tautolog.worker.sending.sending import add_ids, remove_copied_ids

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
