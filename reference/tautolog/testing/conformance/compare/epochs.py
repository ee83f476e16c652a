"""Compares epochs by their order, because the protocol fixes neither their first value nor the size of a step.

The same requests go to Tautolog's simulated broker, the *reference*, and to the broker under test, the *target*.
For example, a member joins a group. The reference gives it epoch 2, and the target gives it epoch 5. Both are right, so
the target's response is translated, and shows no difference:

>>> epochs = Epochs()
>>> heartbeat = Request("consumer_group_heartbeat", 1, "consumer-1", {"group_id": "~g", "member_epoch": 2})
>>> epochs.for_reference(heartbeat, actual={"member_epoch": 5}, expected={"member_epoch": 2})
{'member_epoch': 2}

The next request was written for the reference, so the target must get it with its own number:

>>> epochs.for_target(heartbeat).values
{'group_id': '~g', 'member_epoch': 5}

If only the reference now raises the epoch to 3, the target's 5 still means 2, and the comparison reports that:

>>> epochs.for_reference(heartbeat, actual={"member_epoch": 5}, expected={"member_epoch": 3})
{'member_epoch': 2}

Each group, producer id and partition has its own epochs. When both sides respond to a request with a new epoch, the two
numbers become a *pair*, unless that would contradict the order of the earlier pairs. Requests are translated into the
target's numbers, and responses into the reference's. So an epoch still differs if it stays, rises or falls on one side
only, or if two responses disagree about it.

An epoch without a pair keeps its distance from a neighbouring pair. If the other side has no whole number there, it
becomes a half, such as 2.5. A request with a half cannot be sent, so the example ends before it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

import attrs

from tautolog.testing.conformance.compare.requests import Request, Values, errors_of, find, index_of, topic_of

_OF_GROUPS: Final = frozenset(
    ["member_epoch", "group_epoch", "assignment_epoch", "generation_id", "generation_id_or_member_epoch"]
)
_OF_PARTITIONS: Final = frozenset(["leader_epoch", "current_leader_epoch", "last_fetched_epoch", "epoch"])
_INDEXES: Final = frozenset(["partition_index", "partition", "index"])
_GIVE_OUT_EPOCHS: Final = frozenset(
    ["join_group", "consumer_group_heartbeat", "share_group_heartbeat", "init_producer_id", "end_txn", "metadata"]
)
_DESCRIBE_EPOCHS: Final = frozenset(
    ["consumer_group_describe", "share_group_describe", "describe_transactions", "describe_producers"]
)
"""They can show an epoch that no client has got yet. That one counts only for their own response."""


class _Owner(NamedTuple):
    """A group, a producer id, or a topic with its partition."""

    name: str
    lowest: int
    """Lower numbers are no epochs, and mean "none", "join" or "leave"."""
    partition: int | None = None


class _Place(NamedTuple):
    """What the structures around a field are about."""

    group: str = ""
    member: str = ""
    topic: str = ""
    partition: int | None = None


_Pairs = dict[_Owner, dict[int, int]]
"""For each owner: the target's epochs by the reference's."""
_Change = Callable[[_Owner, tuple[str, _Place], int], float]


class Epochs:
    """Translates the epochs of one example, which is one sequence of requests to the target.

    Requests and responses must have the symbols of `requests.py`, such as `~g`, in place of real names and ids.
    """

    def __init__(self) -> None:
        self._pairs: _Pairs = {}

    def for_target(self, request: Request) -> Request | None:
        """Return the request with the target's epochs, or None if one of them would be a half, which cannot be sent.

        For example, the reference went from 2 to 5 and the target from 1 to 2. Then the target has no number for 3.
        """
        if _are_equal(self._pairs):
            return request
        epochs = []

        def translate(owner: _Owner, _: object, epoch: int) -> float:
            epochs.append(_counterpart(epoch, self._pairs.get(owner, {}), owner.lowest))
            return epochs[-1]

        values = _changed(request.values, translate, _Place())
        return attrs.evolve(request, values=values) if all(type(epoch) is int for epoch in epochs) else None

    def for_reference(self, request: Request, actual: Values, expected: Values | None) -> Values:
        """Learn from the two responses to a request, and return the target's with the reference's epochs."""
        place = _Place(request.values.get("group_id", ""))
        pairs = self._pairs
        if request.api in _DESCRIBE_EPOCHS:
            pairs = {owner: dict(known) for owner, known in pairs.items()}
        if expected is not None and request.api in _GIVE_OUT_EPOCHS | _DESCRIBE_EPOCHS:
            _learn(pairs, _epochs_in(expected, place), _epochs_in(actual, place))
        if expected is not None and request.api in {"delete_groups", "delete_topics"}:
            self._forget(expected)
        if _are_equal(pairs):
            return actual

        def translate(owner: _Owner, _: object, epoch: int) -> float:
            inverse = {theirs: ours for ours, theirs in pairs.get(owner, {}).items()}
            return _counterpart(epoch, inverse, owner.lowest)

        return dict(_changed(actual, translate, place))

    def _forget(self, deletion: Values) -> None:
        """A new group or topic of the same name has new epochs."""
        results = [result for results in find(deletion, "results", "responses") for result in results]
        names = {result.get("group_id") or topic_of(result) for result in results if not errors_of(result)}
        self._pairs = {owner: known for owner, known in self._pairs.items() if owner.name not in names}


def _are_equal(pairs: _Pairs) -> bool:
    return all(ours == theirs for known in pairs.values() for ours, theirs in known.items())


def _learn(pairs: _Pairs, expected: Mapping[Any, int], actual: Mapping[Any, int]) -> None:
    for (owner, field), ours in expected.items():
        known = pairs.setdefault(owner, {})
        theirs = actual.get((owner, field))
        if theirs is None or ours in known:
            continue
        if all((ours - our_other) * (theirs - their_other) > 0 for our_other, their_other in known.items()):
            known[ours] = theirs


def _epochs_in(response: Values, place: _Place) -> dict[Any, int]:
    """By their owner and their field. An epoch beside an error means nothing."""
    epochs: dict[Any, int] = {}

    def note(owner: _Owner, field: object, epoch: int) -> int:
        epochs[owner, field] = epoch
        return epoch

    if response.get("error_code", "NONE") == "NONE":
        _changed(response, note, place)
    return epochs


def _counterpart(epoch: int, pairs: Mapping[int, int], lowest: int) -> float:
    """Translate an epoch by the known `pairs`, and keep its order among them.

    An epoch without a pair keeps its distance from the next lower pair, but stays below the next higher one. Below all
    pairs, it keeps its distance from the first one. It becomes a half where the other side has no whole number for it.

    >>> [_counterpart(epoch, {2: 1, 5: 2}, lowest=1) for epoch in range(1, 7)]
    [0.5, 1, 1.5, 1.5, 2, 3]
    """
    if not pairs or epoch in pairs:
        return pairs.get(epoch, epoch)
    below = max((known for known in pairs if known < epoch), default=None)
    above = min((known for known in pairs if known > epoch), default=None)
    if below is None:
        first = min(pairs)
        return max(pairs[first] - (first - epoch), lowest - 0.5)
    estimate = pairs[below] + epoch - below
    if above is None:
        return estimate
    return max(min(estimate, pairs[above] - 1), pairs[below] + 0.5)


def _changed(value: Any, change: _Change, place: _Place) -> Any:
    """A copy in which each epoch has gone through `change`."""
    if type(value) is list:
        return [_changed(item, change, place) for item in value]
    if type(value) is not dict:
        return value
    place = _Place(
        value.get("group_id", place.group),
        value.get("member_id", place.member),
        topic_of(value) if "partitions" in value else place.topic,
        place.partition if _INDEXES.isdisjoint(value) else index_of(value),
    )
    copy = {}
    for field, inner in value.items():
        owner = _owner_of(field, value, place)
        if owner is not None and inner >= owner.lowest:
            copy[field] = change(owner, (field, place), inner)
        elif field == "current_leader":  # without a new leader, it has zeros
            copy[field] = inner
        else:
            copy[field] = _changed(inner, change, place)
    return copy


def _owner_of(field: str, entry: Values, place: _Place) -> _Owner | None:
    if field in _OF_GROUPS:
        return _Owner(place.group, lowest=1)
    if field in _OF_PARTITIONS:
        return _Owner(place.topic, lowest=0, partition=place.partition)
    if field == "producer_epoch" and entry["producer_id"] != -1:
        return _Owner(entry["producer_id"], lowest=0)
    return None
