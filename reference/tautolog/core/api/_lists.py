"""Keeps the lists in a request from making a long step or a huge answer. Handlers need not think of it.

A few bytes in a request name a topic or a group, and its description can have thousands. A broker that built it 20,000 times sent no
heartbeats for seconds, and was fenced. Two rules apply before a handler runs:

* `check_entries`: a request has at most `MOST_ENTRIES` entries, and a few more for each thing that exists. So a large cluster can be
  described with one request, but invented names are limited. A request for the offsets of several groups may name each topic and
  partition for each of them, so it runs in slices. Other nodes have no such limit: they would send a refused request again for ever,
  and they name only what they have.
* `merging`: an API in `_MERGED` gets each name once, or a few times. The other APIs answer each entry, or refuse repeated ones, as Kafka does.

`tests/unit/core/api/test_long_lists.py` fills each list of each request, and fails if it needs more than these rules.

Beyond `MOST_REPEATS` entries for one group, OffsetFetch and DescribeShareGroupOffsets answer INVALID_REQUEST. DescribeConfigs leaves
further equal entries out.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from copy import copy
from functools import cache
from itertools import chain
from operator import attrgetter
from typing import Any, Final, NamedTuple, TypeAlias, TypeVar

from tautolog.core.metadata.image import Topic
from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.errors import ProtocolError
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.describe_share_group_offsets import DescribeShareGroupOffsetsRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest

T = TypeVar("T")
Handle: TypeAlias = Callable[[Services, Peer, Request], Message | None]

MOST_ENTRIES: Final = 20_000
"""The limit of entries in all lists of one request together. The lists in `_CHEAP` do not count."""
ENTRIES_A_THING: Final = 4
"""More entries for each topic, partition, group and transactional id. A broker knows only its own part of the last two."""
MOST_REPEATS: Final = 4
"""The most entries that may name the same group or resource, in an API that gives each entry an answer of its own, as
Kafka does."""
_RESOURCE_ENTRIES: Final = 20
"""The number of ordinary entries that cost as much as the configs of one resource."""

_CHEAP: Final = frozenset(
    {
        "CreatableTopic.configs",
        "broker_ids",
        "replicas",
        "new_isr",
        "new_isr_with_epochs",
        "epochs",
        "configuration_keys",
        "forgotten_topics_data",
        "acknowledgement_batches",
    }
)
"""Lists that honest clients fill with many entries for each thing, and that cost little more than their decoding."""


class Level(NamedTuple):
    """The entries of one list in a request: `key` returns what an entry names, and `inner` is its field with the next list.

    Without a key, each entry stays, and only its inner list is merged. With `each`, the first few entries for a name stay.
    """

    key: Callable[[Any], Hashable] | None
    inner: str | None = None
    each: bool = False


def _resource(entry: Any) -> Hashable:
    return entry.resource_type, entry.resource_name, tuple(entry.configuration_keys or ())


_MERGED: Final[Mapping[str, Mapping[str, tuple[Level, ...]]]] = {
    "consumer_group_describe": {"group_ids": ()},
    "delete_groups": {"groups_names": ()},
    "delete_share_group_offsets": {"topics": (Level(attrgetter("topic_name")),)},
    "describe_configs": {"resources": (Level(_resource, each=True),)},
    "describe_groups": {"groups": ()},
    "describe_log_dirs": {"topics": (Level(attrgetter("topic"), "partitions"),)},
    "describe_producers": {"topics": (Level(attrgetter("name"), "partition_indexes"),)},
    "describe_share_group_offsets": {"groups": (Level(None, "topics"), Level(attrgetter("topic_name"), "partitions"))},
    "describe_transactions": {"transactional_ids": ()},
    "find_coordinator": {"coordinator_keys": ()},
    "leave_group": {"members": (Level(attrgetter("member_id", "group_instance_id")),)},
    "list_transactions": {"state_filters": ()},
    "offset_fetch": {
        "topics": (Level(attrgetter("name"), "partition_indexes"),),
        "groups": (Level(None, "topics"), Level(attrgetter("name", "topic_id"), "partition_indexes")),
    },
    "share_group_describe": {"group_ids": ()},
    "streams_group_describe": {"group_ids": ()},
}
"""For each API whose repeated names are merged, the lists of its request and their levels (see `once`)."""


def check_entries(broker: Services, body: Message) -> None:
    """Raise `ProtocolError` if a request has too many entries."""
    count = _count([body])
    if count > MOST_ENTRIES:
        partitions = sum(len(topic.partitions) for topic in broker.image.topics.values())
        things = ENTRIES_A_THING * (_named_things(broker) + partitions)
        _check(body, count, MOST_ENTRIES + things + _existing_for_groups(broker, body))


def _existing_for_groups(broker: Services, body: Message) -> int:
    """Count the topics and partitions that exist among those that a request names for each of its groups."""
    asked: Iterable[tuple[str, Topic | None, list[int]]] = ()
    topics, by_id = broker.image.topics, broker.image.by_id
    if isinstance(body, OffsetFetchRequest):
        asked = (
            (group.group_id, topics.get(one.name) or by_id.get(one.topic_id), one.partition_indexes)
            for group in body.groups
            for one in group.topics or ()
        )
    elif isinstance(body, DescribeShareGroupOffsetsRequest):
        asked = (
            (group.group_id, topics.get(one.topic_name), one.partitions)
            for group in body.groups
            for one in group.topics or ()
        )
    counts = {
        (group_id, topic.name): 1 + min(len(indexes), len(topic.partitions))
        for group_id, topic, indexes in asked
        if topic is not None
    }
    return sum(counts.values())


def check_resources(broker: Services, body: Message, count: int) -> None:
    """Raise `ProtocolError` if a request asks for the configs of too many resources. Any name of a group has configs."""
    _check(body, count, MOST_ENTRIES // _RESOURCE_ENTRIES + ENTRIES_A_THING * _named_things(broker))


def _named_things(broker: Services) -> int:
    return len(broker.image.topics) + len(broker.groups.groups) + len(broker.transactions.transactions)


def _check(body: Message, count: int, most: int) -> None:
    if count > most:
        text = f"has {count} entries in its lists, and the limit in this cluster is {most}; send several requests"
        raise ProtocolError(f"{type(body).__name__} {text}")


def _count(messages: list[Any]) -> int:
    """Count the entries in and below messages of one type, without a call for each."""
    total = 0
    kind: type = type(messages[0])
    for read, is_list in _nested(kind):
        values = filter(None, map(read, messages))
        inner = list(chain.from_iterable(values) if is_list else values)
        total += len(inner) if is_list else 0
        if inner and isinstance(inner[0], Message):
            total += _count(inner)
    return total


@cache
def _nested(kind: type) -> list[tuple[Callable[[Any], Any], bool]]:
    """The fields with a list that counts, or with a structure."""
    return [
        (attrgetter(field), declared.startswith("list["))
        for field, declared in getattr(kind, "__annotations__", {}).items()
        if (declared.startswith("list[") or (declared[0].isupper() and not declared.startswith("Buffer")))
        and _CHEAP.isdisjoint({field, f"{kind.__name__}.{field}"})
    ]


def merging(api: str, handle: Handle) -> Handle:
    """Return a handler that gets its request without the repeated names, if this API needs that."""
    lists = _MERGED.get(api)
    if lists is None:
        return handle

    def handle_merged(broker: Services, peer: Peer, request: Request) -> Message | None:
        for field, levels in lists.items():
            if entries := getattr(request.body, field):
                request.body = _with(request.body, field, once(entries, *levels))
        return handle(broker, peer, request)

    return handle_merged


def once(entries: Iterable[T], *levels: Level) -> list[T]:
    """Return the first entry for each name, with the inner lists of all entries for this name. A null list means all, so it wins.

    The entries below the last level are names themselves. The request does not change.

    >>> from types import SimpleNamespace as Topic
    >>> once([Topic(name="t", indexes=[0, 0]), Topic(name="t", indexes=[1, 0])], Level(lambda topic: topic.name, "indexes"))
    [namespace(name='t', indexes=[0, 1])]
    """
    if not levels:
        return list(dict.fromkeys(entries))
    (key, inner, each), *below = levels
    if each and key is not None:
        entries = list(entries)
        return [entry for entry, left_out in zip(entries, too_often(map(key, entries)), strict=True) if not left_out]
    named: dict[Hashable, list[T]] = {}
    for number, entry in enumerate(entries):
        named.setdefault(number if key is None else key(entry), []).append(entry)
    if inner is None:
        return [same[0] for same in named.values()]
    merged = []
    for same in named.values():
        lists = [getattr(entry, inner) for entry in same]
        merged.append(_with(same[0], inner, None if None in lists else once(chain.from_iterable(lists), *below)))
    return merged


def _with(message: T, field: str, value: object) -> T:
    """Return the message if its field has this value, and otherwise a copy with it."""
    if getattr(message, field) != value:
        message = copy(message)
        setattr(message, field, value)
    return message


def too_often(names: Iterable[Hashable]) -> list[bool]:
    """Return for each name whether `MOST_REPEATS` equal ones come before it."""
    counts: dict[Hashable, int] = {}
    found = []
    for name in names:
        counts[name] = counts.get(name, 0) + 1
        found.append(counts[name] > MOST_REPEATS)
    return found
