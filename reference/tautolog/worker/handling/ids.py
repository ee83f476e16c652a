"""Recognises messages by an id instead of their offset. A producer may send a message twice, or a dead letter is sent back.

The worker looks up the ids before it calls the handler, and saves them after it. Two messages with the same id are never processed at
the same time in one worker. With the guarantees "lease" and "inbox", this applies to all workers of the group.

A wrong match drops a message. So the store gets a *key* for each id, which says more than the id:

- Every key contains the id of the topic, because order 1 and refund 1 are different messages.
- The key for the header `tautolog.id` also contains the key and the value of the message. Applications copy all headers to the
  records that they send, and these records are other messages.
- A delayed message is recognised by its offset, which a new record can get after a truncation. So it also has a key with its timestamp.
- An id from `id=` also has a key for each replaced topic whose ids count (`group/replaced_topics.py`).

All other ids are *automatic*. Their keys are stored with the place of their record, so a reset forgets them. Those of
workers up to 0.14 have no place, and `repeats.py` says which of them count.

Earlier versions stored the ids themselves. They are looked up, too, until they expire.
"""

from __future__ import annotations

import asyncio
import inspect
import re
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence, Sized
from contextvars import copy_context
from hashlib import blake2b
from typing import NamedTuple

import attrs

from tautolog.worker.dead_letters import (
    ID_HEADER,
    ID_TOPIC_HEADER,
    PREFIX,
    REDRIVEN_HEADER,
    fingerprint,
    reason,
)
from tautolog.worker.errors import Reject
from tautolog.worker.handling.calls import AttemptFailed
from tautolog.worker.handling.repeats import PassKeys, is_repeated, pass_keys
from tautolog.worker.message import Message, fetched_timestamp, id_from_user
from tautolog.worker.partition.assigned import Assigned
from tautolog.worker.partition.leases import Leases
from tautolog.worker.store.base import KEEP_IDS_SECONDS, IdsTaken, PlacedId, of_own_ids, placed
from tautolog.worker.store.retrying import RetryingStore

BUSY_SECONDS = 0.5
"""The interval at which a message checks whether another attempt still processes its id."""
MOST_JOINED_IDS = 16
"""A larger batch makes its own calls, because it would gain little, and one long script blocks Redis."""
_PLACE = re.compile(r"([\w-]{22}):\d+:\d+")
_ADDRESS = re.compile(r"<.* at 0x[0-9a-fA-F]+>")


class TimestampKeys(NamedTuple):
    """Further keys of a delayed message. Its plain key still counts, because a store may have only that.

    `exact` contains the timestamp. `guard` does not, and says that the plain key was saved together with an exact one.
    """

    exact: str
    guard: str


class Identity(NamedTuple):
    """The ids of a message, and their keys in the store.

    A redriven message can have two: from its header, and from `id=`. A record that only has the id of its place has no
    `ids`. It needs no lease, because all its copies are in its own partition.
    """

    ids: list[str]
    keys: list[str]
    timestamped: TimestampKeys | tuple[()] = ()
    in_passes: PassKeys | None = None

    @property
    def is_concerned_by_reset(self) -> bool:
        """Whether other keys than those that it saves decide about the message."""
        return bool(self.in_passes and (self.in_passes.counting or self.in_passes.by_outcome))

    def is_among(self, finished: set[str]) -> bool:
        """Whether these ids and keys include those of a copy of the message."""
        if self.timestamped and self.timestamped.guard in finished:
            is_known = self.timestamped.exact in finished
        else:
            is_known = not finished.isdisjoint((*self.ids, *self.keys, *self.timestamped))
            if self.in_passes and self.in_passes.newest in finished:  # it may have outlasted the plain key
                return True
        return self.in_passes.is_copy(finished, is_known_plainly=is_known) if self.in_passes else is_known


@attrs.define
class Claim:
    """The messages of one attempt of a handler.

    Attributes:
        messages: The messages that are not finished yet.
        keys: The keys of the ids of these messages.
        held: The leases for these keys.

    """

    messages: list[Message]
    keys: Sequence[str] = ()
    held: Mapping[str, int] = attrs.Factory(dict)


class Ids:
    """Looks up ids, and reserves them while their messages are processed. `leases` is None if the guarantee needs no leases."""

    def __init__(self, store: RetryingStore, leases: Leases | None) -> None:
        self._store = store
        self._leases = leases
        self._reserved: dict[str, asyncio.Event | None] = {}  # a key gets its event when a copy waits for it

    async def run(
        self, found: Mapping[Message, Identity], messages: Sequence[Message], run: Callable[[Claim], Awaitable[None]]
    ) -> None:
        """Reserve the ids, and run the messages that are not finished. `found` is the result of `identify`."""
        keys = {key: None for identity in found.values() for key in identity.keys}
        while busy := self._try_to_reserve(keys):
            await busy.wait()
        try:
            held = await self._lease(self._leases, found.values()) if self._leases else {}
            seen = await self._store.seen(_all_keys(found.values()), join=self._joins(keys))
            await run(_unfinished(found, messages, seen, held))
        finally:
            try:
                if self._leases:
                    task = asyncio.current_task()
                    cancelled = task is not None and task.cancelling() > 0  # then its thread may still be running
                    await self._leases.release(keys, at_once=not cancelled, join=self._joins(keys))
            finally:
                self._free(keys)  # only now, or the release could end the lease of a waiting copy

    def is_reserved(self, identities: Iterable[Identity]) -> bool:
        """Whether another attempt of this worker has one of these ids, so that `run` would wait for its end."""
        return any(key in self._reserved for identity in identities for key in identity.keys)

    def save(self, claim: Claim, held: Mapping[str, int]) -> Awaitable[None]:
        """Save the ids of a claim as finished. Raises `LeaseLost` for its own leases, and for those in `held`."""
        return self._store.save_ids(claim.keys, {**held, **claim.held}, join=self._joins(claim.keys))

    def _joins(self, keys: Sized) -> bool:
        """Whether a call for these reserved keys is small, and other attempts exist that could share it."""
        return len(keys) <= MOST_JOINED_IDS and len(keys) < len(self._reserved)

    async def run_claiming(
        self, found: Mapping[Message, Identity], messages: Sequence[Message], run: Callable[[Claim], Awaitable[None]]
    ) -> None:
        """For a store with `claims_ids`: `run` begins a transaction, which finds the finished ids.

        Only a record that a reset concerns needs another call, because more keys count for it than it saves.
        """
        keys = dict.fromkeys(key for one in found.values() for key in one.keys)
        seen = set[str]()
        while busy := self._try_to_reserve(keys):
            await busy.wait()
        try:
            if repeated := [identity for identity in found.values() if identity.is_concerned_by_reset]:
                seen = await self._store.seen(_all_keys(repeated), join=self._joins(keys))
            while True:
                try:
                    return await run(_unfinished(found, messages, seen, {}))
                except IdsTaken as taken:
                    seen.update(taken.ids)
        finally:
            self._free(keys)

    def _try_to_reserve(self, keys: Mapping[str, None]) -> asyncio.Event | None:
        """Reserve all keys, or else return the event that is set when one of those in the way is free."""
        for key in keys:
            if key in self._reserved:
                freed = self._reserved[key] = self._reserved[key] or asyncio.Event()
                return freed
        self._reserved |= keys
        return None

    def _free(self, keys: Collection[str]) -> None:
        for key in keys:
            if freed := self._reserved.pop(key):
                freed.set()

    async def first_copies(self, found: Mapping[Message, Identity], messages: Sequence[Message]) -> list[Message]:
        """For the guarantee "transactional": leave out the messages whose id belongs to another offset.

        The store cannot take part in Kafka's transaction, so it cannot know whether an id is finished. It decides instead, before
        the first attempt, which copy of a message may run. Kafka's transaction then gives this one offset one effect.
        """
        left, first = list(found), set[Message]()
        while left:  # more than once only if the batch has several copies of a message
            asking = {found[one].keys[0]: one for one in reversed(left)}
            refused = await self._store.reserve({key: _copy(one) for key, one in asking.items()}, KEEP_IDS_SECONDS)
            first.update(one for key, one in asking.items() if key not in refused)
            left = [one for one in left if (key := found[one].keys[0]) in refused and asking[key] is not one]
        return [one for one in messages if one not in found or one in first]

    async def give_back(self, partition: Assigned, message: Message) -> None:
        """Let another copy run, because the copy that `first_copies` has chosen becomes a dead letter."""
        if (text := id_in_header(partition, message)) and (
            held := await self._store.lease([key_of_copy(partition, message, text)], _copy(message), KEEP_IDS_SECONDS)
        ):
            await self._store.release(held)

    async def _lease(self, leases: Leases, identities: Iterable[Identity]) -> dict[str, int]:
        if not (keys := {key: None for identity in identities if identity.ids for key in identity.keys}):
            return {}
        while len(held := await leases.take(keys, join=self._joins(keys))) < len(keys):
            await leases.release(keys)
            await asyncio.sleep(BUSY_SECONDS)
        return held


def _copy(message: Message) -> str:
    """The owner of an id with the guarantee "transactional"."""
    return f"{message.partition}:{message.offset}"


def _all_keys(identities: Iterable[Identity]) -> list[str]:
    """What the store is asked about these messages."""
    keys: list[str] = []
    for identity in identities:
        keys += identity.keys
        keys += identity.ids
        keys += identity.timestamped
        if identity.in_passes:
            keys += identity.in_passes.wanted
    return keys


def _unfinished(
    found: Mapping[Message, Identity], messages: Sequence[Message], finished: Collection[str], held: Mapping[str, int]
) -> Claim:
    left, new, seen = [], [], set(finished)
    for message in messages:
        if one := found.get(message):
            if one.is_among(seen):
                continue
            for key in (*one.keys, *one.timestamped):
                if key not in seen:
                    seen.add(key)
                    new.append(key)
            if one.in_passes and one.in_passes.newest not in seen:
                seen.add(one.in_passes.newest)
                new.append(one.in_passes.newest)
            message.token = held.get(one.keys[-1], message.token)
        left.append(message)
    return Claim(left, new, held)


def identify(partition: Assigned, messages: Sequence[Message]) -> dict[Message, Identity]:
    """Set `Message.id` of all messages that have an id of their own, and return their identities."""
    found = {}
    for message in messages:
        one = Identity([], [])
        if message.headers and (text := id_in_header(partition, message)):
            one.ids.append(text)
            one.keys.append(with_place(key_of_copy(partition, message, text), partition, message))
        try:
            text = _id_from_user(partition, message)
        except AttemptFailed:
            if not one.ids:
                raise
        else:
            if text:
                message._id_from_user = text  # noqa: SLF001  # the other attributes of `Message` are public
                one.ids.append(text)
                for earlier in partition.past.earlier_topics:
                    if earlier.counts_at(fetched_timestamp(message)):
                        one.keys.append(key_of(earlier.id, text))
                one.keys.append(key_of(_topic_id(partition, message), text))
        if message.origin and partition.held and not one.ids:
            one = _of_delayed(partition, message)
        if one.ids:
            message.id = one.ids[0]
        elif needs_id_of_place(partition, message):
            key = key_of_copy(partition, message, message.place)
            one.keys.append(placed(key, of_own_ids(partition.log), message.offset))
        if one.keys:
            if partition.past.passes.newest and id_from_user(message) is None:
                one = _with_passes(partition, message, one)
            found[message] = one
    return found


def needs_id_of_place(partition: Assigned, message: Message) -> bool:
    """Whether a record without an id may have a redriven copy, which has the record's place as its id."""
    return message.offset < partition.past.old_end or is_repeated(partition, message)


def with_place(key: str, partition: Assigned, message: Message) -> PlacedId:
    """Add the place of a message to an automatic key. That of a delayed message is in its source."""
    if message.origin:
        return placed(key, f"{message.origin.topic_id}:{message.partition}", message.origin.offset)
    return placed(key, partition.log_name, message.offset)


def _of_delayed(partition: Assigned, message: Message) -> Identity:
    """A crash may have written a delayed message twice to the wait topic."""
    plain = key_of_copy(partition, message, message.place)
    texts = plain, f"{plain} at {fetched_timestamp(message)}", f"{plain} timestamped"
    key, exact, guard = (with_place(text, partition, message) for text in texts)
    return Identity([message.place], [key], TimestampKeys(exact, guard))


def _with_passes(partition: Assigned, message: Message, identity: Identity) -> Identity:
    in_passes = pass_keys(partition, message, identity.keys[0])
    if in_passes is None:
        return identity
    return identity._replace(in_passes=in_passes._replace(newest=with_place(in_passes.newest, partition, message)))


def key_of(*parts: str) -> str:
    """The name in the store for an id. It is short and plain, whatever the id contains."""
    return "id:" + blake2b("\0".join(parts).encode(errors="surrogatepass"), digest_size=16).hexdigest()


def key_of_copy(partition: Assigned, message: Message, text: str) -> str:
    """The key that all redriven copies of this message have, if their header has the id `text`."""
    return key_of(fingerprint(message), _topic_id(partition, message), text)


def _topic_id(partition: Assigned, message: Message) -> str:
    return message.origin.topic_id if message.origin else partition.log.topic_id


def id_in_header(partition: Assigned, message: Message) -> str | None:
    """Return the id that a dead letter has brought back, unless it was made for another topic."""
    headers = {name: value for name, value in message.headers if value}
    if ID_HEADER not in headers:
        return None
    text = headers[ID_HEADER].decode(errors="replace")
    if topic := headers.get(ID_TOPIC_HEADER) or headers.get(f"{PREFIX}topic"):
        ours = topic == message.topic.encode()
    elif place := _PLACE.fullmatch(text):  # earlier versions did not name the topic, but their other headers do
        ours = place[1] == _topic_id(partition, message)
    elif source := headers.get(REDRIVEN_HEADER):
        letters = source.decode(errors="replace").partition(":")[0]
        ours = letters in {partition.subscription.dead_letter, f"{message.topic}.dead"}
    else:
        ours = True
    return text if ours else None


def _id_from_user(partition: Assigned, message: Message) -> str | None:
    function = partition.subscription.id
    if function is None:
        return None
    try:
        return _as_text(copy_context().run(function, message))
    except BaseException as error:  # noqa: BLE001  # the code of the user, like a handler
        cause = reason(error).removeprefix("Reject: ")  # the dead letter's reason already begins with that
        raise AttemptFailed(Reject(f"the id function failed: {cause}")) from None


def _as_text(given: object) -> str | None:
    if type(given) is str:  # the checks below cost as much as the hash of the id
        return given or None
    if given is None or (isinstance(given, Sized) and len(given) == 0):
        return None
    text = str(given)
    if not isinstance(given, (str, bytes)) and _ADDRESS.fullmatch(text):  # the next object gets the same address
        if inspect.iscoroutine(given):
            given.close()
        raise TypeError(f"it returned a {type(given).__name__}, whose str() is only a memory address: return a str")
    return text
