"""Decides on a record that a handler has sent between a commit and a transaction that it then rolls back.

Two usual loops make the same calls there:

    insert 1, commit, send 1, insert 2, rollback, insert 3, commit, send 3          the record reports row 1
    send 1, insert 1, commit, send 2, insert 2, rollback, send 3, insert 3, commit  the record announces row 2

To drop the record would lose one in the first loop, and to keep it would invent one in the second. So the message is
rejected, and neither its rows nor its records are committed. Only a handler that shows the first order from its
beginning to its end is spared. Each of its records for the topic follows a commit, and the source shows one of these:

* The loop went round between the record and the next transaction, so the record has ended its iteration.
* The same lines have also sent a record that no statement follows, so they announce no statement. A record from other
  lines proves nothing, because the second loop may end with a summary.
"""

from __future__ import annotations

from tautolog.worker.attempt import Journal
from tautolog.worker.call_sites import is_same
from tautolog.worker.errors import Reject
from tautolog.worker.message import Record

AMBIGUOUS = (
    "worker.send for topic {topic} came between a commit and a transaction that was rolled back, so the record may "
    "belong to either, and nothing is committed: send each record after the statement for its row and before the "
    "commit, with transaction="
)


def rejection_of(journal: Journal) -> Reject | None:
    """The reason why the records of a settled journal cannot be committed."""
    for topic in _topics(journal, sorted(journal.ambiguous)):
        if not _only_reports_commits(journal, topic):
            return Reject(AMBIGUOUS.format(topic=topic))
    return None


def _topics(journal: Journal, indexes: list[int]) -> list[str]:
    entries = [journal.entries[index] for index in indexes]
    return list(dict.fromkeys(entry.topic for entry in entries if isinstance(entry, Record)))


def _only_reports_commits(journal: Journal, topic: str) -> bool:
    if any(isinstance(entry, Record) and entry.topic == topic for entry in journal.undone):
        return False
    indexes = {
        index
        for index, entry in enumerate(journal.entries)
        if isinstance(entry, Record) and entry.topic == topic and index not in journal.handling
    }
    if not indexes <= journal.after_commit:
        return False
    sites = journal.call_sites
    last = indexes & journal.after_last_commit - journal.ambiguous
    return all(
        index in journal.ends_iteration or any(is_same(sites[index], sites[other]) for other in last)
        for index in journal.ambiguous
        if _topics(journal, [index]) == [topic]
    )
