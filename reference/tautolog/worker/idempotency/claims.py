"""The rows of `once` in `tautolog_ids`.

Their keys differ from those of the worker's own deduplication. Otherwise the worker would skip a retry, and with it the code after the block.
"""

from __future__ import annotations

from collections.abc import Sequence

from tautolog.worker.dead_letters import fingerprint, record_id
from tautolog.worker.handling.ids import key_of
from tautolog.worker.message import Message, fetched_timestamp, id_from_user
from tautolog.worker.sending.own_connections import Steps
from tautolog.worker.store.base import KEEP_IDS_SECONDS, hash_of
from tautolog.worker.store.facts import EarlierTopic
from tautolog.worker.store.postgresql.text import stored

IDLE_TIMEOUT = "60s"
"""The next owner of a partition waits for the row of a frozen worker, so the server must end that worker's transaction."""
CLEAN_EVERY = 256
_CLAIM = f"""WITH claimed AS (
    INSERT INTO tautolog_ids AS known (grp, hash, expires)
    SELECT CAST(? AS text), unnest(CAST(? AS bigint[])), now() + make_interval(secs => {KEEP_IDS_SECONDS})
    ON CONFLICT (grp, hash) DO UPDATE SET expires = excluded.expires WHERE known.expires <= now() RETURNING hash
) SELECT ARRAY(SELECT hash FROM claimed), CASE current_setting('idle_in_transaction_session_timeout')
    WHEN '0' THEN set_config('idle_in_transaction_session_timeout', ?, true) END"""  # noqa: S608  # a constant
_MAY_CLEAN = "SELECT 1 WHERE has_table_privilege('tautolog_ids', 'DELETE')"
_CLEAN = """DELETE FROM tautolog_ids WHERE grp = ? AND hash = ANY (ARRAY(
    SELECT hash FROM tautolog_ids WHERE grp = ? AND expires < now() - interval '1 day' LIMIT ? FOR UPDATE SKIP LOCKED
))"""
"""Workers delete expired rows only in their store. This statement is for any other database, and finds nothing in the store."""


def hash_for(message: Message, step: str, in_topic: str | None = None) -> int:
    """The same number for each delivery of a message. Users' tables store it, so it must never change.

    With `in_topic`, it is the number that the same record has had in the replaced topic with this id.

    >>> hash_for(Message("orders", 2, 7, b"key", b"value", timestamp=5), "fee")
    6908290875384849353
    """
    topic_id, given = message.place.partition(":")[0], id_from_user(message)
    parts = (
        [given] if given else [record_id(message), fingerprint(message)]
    )  # applications copy headers to other records
    if in_topic and not given and parts[0].startswith(f"{topic_id}:"):
        parts[0] = in_topic + parts[0].removeprefix(topic_id)
    return hash_of(key_of("once", step, in_topic or topic_id, *parts)) - (1 << 63)


def claim(
    group: str, messages: Sequence[Message], step: str, earlier_topics: Sequence[EarlierTopic] = ()
) -> Steps[list[Message]]:
    """Insert the ids, and return the messages that had none, not even in an earlier topic."""
    name, by_hash = stored(group), dict[int, Message]()
    for message in messages:
        by_hash.setdefault(hash_for(message, step), message)
    hashes = {
        message: {number}
        | {hash_for(message, step, old.id) for old in earlier_topics if old.counts_at(fetched_timestamp(message))}
        for number, message in by_hash.items()
    }
    wanted = sorted(set[int]().union(*hashes.values()))  # sorted, so that two batches cannot deadlock
    rows = yield _CLAIM, (name, wanted, IDLE_TIMEOUT)
    claimed = set(rows[0][0])
    if (turns := sum(number % CLEAN_EVERY == 0 for number in claimed)) and (yield _MAY_CLEAN, ()):
        yield _CLEAN, (name, name, 4 * CLEAN_EVERY * turns)
    return [message for message, numbers in hashes.items() if numbers <= claimed]
