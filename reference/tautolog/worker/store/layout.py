"""Where SQLite, PostgreSQL and Redis keep what they know of unfinished messages, so that a save costs what it changes.

| what | where |
|---|---|
| the failed attempts and the note of a message | a *row* of its own; in Redis, fields of the partition's hash |
| finished ranges, dead letters, and the attempts of offset 0 (`resume.py`) | *inline*, in the partition's row |

Workers up to 0.11 may share the store. They read only what is inline, and write their attempts and notes there, too.
So the second line has all that keeps a message from being lost or repeated. The next owner moves what such a worker
has left into rows (`Known.moving`). Until then an inline note wins, because it was written after the row.

Each store applies a save in this order:

1. Drop what is known of reopened offsets that were finished.
2. Write the rows and the inline entries.
3. Drop what is known of the offsets that the save finishes.

Step 2 does not look at the finished ranges, and the transaction of a handler may leave step 3 to the next save. So
entries of finished offsets can remain for a while, and `load` leaves them out. Deleting a partition deletes its rows,
also if an earlier worker does it.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import NamedTuple

from tautolog.worker.store.base import Known, Note, Partition, Progress


class AttemptRow(NamedTuple):
    """What is known of one message. In a save, None keeps the stored value. `note` is JSON."""

    offset: int
    attempts: int | None
    note: str | None


def rows_of(progress: Progress, partition: Partition) -> list[AttemptRow]:
    """The rows that a save writes."""
    attempts = {offset: count for offset, count in progress.attempts.get(partition, {}).items() if offset}
    notes = {offset: json.dumps(note) for offset, note in progress.notes.get(partition, {}).items()}
    return [AttemptRow(offset, attempts.get(offset), notes.get(offset)) for offset in sorted({*attempts, *notes})]


def inline_attempts(progress: Progress, partition: Partition) -> dict[int, int]:
    """The attempts that a save writes inline."""
    attempts = progress.attempts.get(partition, {})
    return {offset: attempts[offset] for offset in (0, *progress.inline.get(partition, ())) if offset in attempts}


def with_rows(known: Known, rows: Iterable[AttemptRow]) -> Known:
    """Complete the inline state of a partition, and return it."""
    known.inline = {*known.notes, *filter(None, known.attempts)}
    for offset, attempts, note in rows:
        if attempts is not None:  # an earlier worker has not seen the row, and has counted from 0
            known.attempts[offset] = max(attempts, known.attempts.get(offset, 0))
        if note is not None:
            known.notes.setdefault(offset, Note(*json.loads(note)))
    known.attempts = {offset: count for offset, count in known.attempts.items() if not known.is_finished(offset)}
    known.dead = {offset: letter for offset, letter in known.dead.items() if not known.is_finished(offset)}
    known.notes = {offset: note for offset, note in known.notes.items() if any(note) and not known.is_finished(offset)}
    return known
