"""Decides whether the ids of a replaced topic count for the new topic with its name.

An id from `id=` or `once` contains the id of its topic. After a restore or a move to another cluster, the same payments
come with a new topic id, and would be booked again. But a developer's new topic may begin with order 1 again, which
must not be skipped. The timestamps tell most of these cases apart: a record that is newer than the last save for the
earlier topic runs. At an older one the worker stops, until `--ids` says whether the old ids count.
`--keep` and `--again` answer too, but they also decide on the messages of the new topic that have finished.

That stop is recorded, so each later start meets it before it joins the group. `store/facts.py` lists the facts.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from aiokafka.structs import OffsetAndMetadata

from tautolog.client.worker_commits import intent_of, is_of_worker, writer_of
from tautolog.worker.connections.cluster import Topic
from tautolog.worker.message import Message, fetched_timestamp
from tautolog.worker.store.base import KEEP_IDS_SECONDS, Partition, Progress
from tautolog.worker.store.facts import EarlierTopic, LastSave, name_of_last_save
from tautolog.worker.store.retrying import RetryingStore

KEEP, AGAIN = "keep", "again"


class Lineage(NamedTuple):
    """What a topic inherits.

    Attributes:
        counting: The earlier topics whose ids count.
        unsure_until_ms: A record up to this timestamp needs an operator's answer. It is None if none does.
        is_asked: A worker has met such a record, or the store was restored from before that could happen.
        facts: What must be recorded before a partition is opened, in this order.
        latest: The new value of the fact `topic:NAME`, if it changes.

    """

    counting: tuple[EarlierTopic, ...]
    unsure_until_ms: int | None
    is_asked: bool
    facts: dict[str, str]
    latest: dict[str, str]


async def read(
    store: RetryingStore,
    name: str,
    topic: Topic,
    commits: Sequence[OffsetAndMetadata],
    now_ms: int,
    *,
    store_name: str,
    has_ids: bool,
) -> Lineage:
    """Read the `commits` of the topic before this, because a worker records an answer before it replaces them."""
    of_name = f"topic:{name}"
    of_earlier, of_asked, of_answer = (f"{kind}:{topic.id}" for kind in ("earlier", "asked", "answer"))
    facts = await store.facts([of_name, of_earlier, of_asked, of_answer])
    new = {}
    answer = facts.get(of_answer)
    if answer is None and (answer := _answer_in(commits, is_due=of_asked in facts or of_earlier not in facts)):
        new[of_answer] = answer
    expired_ms = now_ms - KEEP_IDS_SECONDS * 1000
    if of_earlier in facts:
        earlier = [EarlierTopic(*fields) for fields in json.loads(facts[of_earlier])]
    else:
        earlier = [old for old in await _predecessors(store, facts.get(of_name), topic.id) if old.time_ms > expired_ms]
        new[of_earlier] = json.dumps(earlier)
    earlier = [old for old in earlier if (has_ids or old.once) and old.time_ms > expired_ms]
    latest = f"{topic.id} {len(topic.leaders)}"
    changed = {} if facts.get(of_name) == latest else {of_name: latest}
    counting = earlier if answer == KEEP else [old for old in earlier if not old.is_superseded]
    is_same_topic = [old.id for old in counting] == [name]  # its brokers had no topic ids
    if answer == KEEP or is_same_topic:
        return Lineage(tuple(counting), None, is_asked=False, facts=new, latest=changed)
    until_ms = None if answer else max((old.time_ms for old in earlier), default=None)
    is_restored = of_earlier not in facts and any(_has_progress(commit, store_name) for commit in commits)
    return Lineage((), until_ms, until_ms is not None and (of_asked in facts or is_restored), new, changed)


async def record(store: RetryingStore, lineage: Lineage) -> None:
    """Store what `read` has found out."""
    for name, value in lineage.facts.items():
        await store.record(name, value)
    if lineage.latest:
        await store.save(Progress(facts=lineage.latest), {})


async def note_question(store: RetryingStore, topic_id: str) -> None:
    """Record that a worker stops."""
    await store.record(f"asked:{topic_id}", "yes")


def may_be_handled(messages: Sequence[Message], until_ms: int) -> bool:
    """Whether the group may have handled one of these messages in the earlier topic."""
    return any(fetched_timestamp(message) <= until_ms for message in messages)


def _has_progress(commit: OffsetAndMetadata, store_name: str) -> bool:
    """Whether a worker with this store has finished messages of the topic."""
    writer = writer_of(commit.metadata)
    return is_of_worker(commit.metadata) and writer is not None and writer.store == store_name and commit.offset > 0


def _answer_in(commits: Iterable[OffsetAndMetadata], *, is_due: bool) -> str | None:
    """Unless an answer is due, `--keep` and `--again` belong to an ordinary reset."""
    for commit in commits:
        intent = intent_of(commit.metadata)
        if intent and intent.is_told and (is_due or intent.ids):
            do_count = intent.ids == "old" if intent.ids else intent.keep
            return KEEP if do_count else AGAIN
    return None


async def _predecessors(store: RetryingStore, latest: str | None, topic_id: str) -> list[EarlierTopic]:
    """The topic that the group has last opened with this name, and the earlier ones that no answer has rejected."""
    if latest is None:
        return []
    old_id, count = latest.split()
    of_saves = [name_of_last_save(Partition(old_id, number)) for number in range(int(count))]
    facts = await store.facts([*of_saves, f"earlier:{old_id}", f"asked:{old_id}", f"answer:{old_id}"])
    saves = [LastSave(*json.loads(facts[name])) for name in of_saves if name in facts]
    earlier = []
    if saves:
        earlier.append(EarlierTopic(old_id, max(save.time_ms for save in saves), any(save.once for save in saves)))
    answer = facts.get(f"answer:{old_id}")
    older = [EarlierTopic(*fields) for fields in json.loads(facts.get(f"earlier:{old_id}", "[]"))]
    if answer == KEEP or (answer is None and not saves):
        earlier += older
    elif answer is None and f"asked:{old_id}" not in facts:
        earlier += [old._replace(is_superseded=True) for old in older]
    return [old for old in earlier if old.id != topic_id]
