"""vanished and committed-unread: checks that need a last read of all partitions.

A run can end with a process that reads every partition from its beginning to its end, while nothing else happens. The event
`final-read` of the cluster names this process. Without it, these classes are not checked.

* vanished: a record was acknowledged or polled, but the last read did not find it at its offset. Records whose send failed are
  left out. Counted per key and offset; per value if the acknowledgement had no offset.
* committed-unread: a group committed an offset after a record that no member had polled. The group never reads this record.
  Counted per key and offset.
"""

from __future__ import annotations

from typing import Any

from tautolog_checkers.history.events import FAIL, OK
from tautolog_checkers.kafka.checks.consumed_twice import group_readers
from tautolog_checkers.kafka.checks.fencing import commits_of
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.transactions import Transaction
from tautolog_checkers.verdict import Anomalies, Subject

VANISHED, UNREAD = "vanished", "committed-unread"

Contents = dict[Any, dict[int | None, Any]]
"""Key -> offset -> value."""


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Compare the operations before the last read with its records."""
    if (final := contents(history)) is not None:
        _vanished(history, final, anomalies)
        _committed_unread(history, final, anomalies)


def contents(history: KafkaHistory) -> Contents | None:
    """What the last read has found, or None if the history has none."""
    readers = {event.value.get("process") for event in history.system_events("final-read") if event.value}
    if not readers:
        return None
    final: Contents = {}
    for reader in history.transactions:
        if reader.process in readers and reader.type == OK:
            for key, (offsets, values) in reader.reads.items():
                final.setdefault(key, {}).update(zip(offsets, values, strict=True))
    return final


def _vanished(history: KafkaHistory, final: Contents, anomalies: Anomalies) -> None:
    known: dict[tuple[Any, int], tuple[Transaction, Any, str]] = {}
    remaining = {key: set(found.values()) for key, found in final.items()}
    for sender in history.transactions:
        for key, pairs in sender.writes.items() if sender.type == OK else ():
            for offset, value in pairs:
                if offset is not None:
                    known[key, offset] = (sender, value, "acknowledged")
                elif value not in remaining.get(key, ()):
                    text = "{} was acknowledged in {}, but the last read did not find it"
                    anomalies.add(VANISHED, key, (sender.index,), text, value, key, records=(value,))
    for reader in history.transactions:
        for key, (offsets, values) in reader.reads.items() if reader.type == OK else ():
            writers = history.partitions[key].writers
            for offset, value in zip(offsets, values, strict=True):
                writer = writers.get(value)
                if offset is not None and (writer is None or writer.type != FAIL):
                    known.setdefault((key, offset), (reader, value, "polled"))
    for (key, offset), (operation, value, how) in known.items():
        found = final.get(key, {})
        if offset not in found or found[offset] != value:
            text = f"{{}} was {how} at offset {{}} of {{}}, but the last read found {'{}' if offset in found else 'nothing'} there"
            anomalies.add(
                VANISHED, key, (operation.index,), text, value, offset, key, found.get(offset), offsets=(offset,),
                subject=Subject((offset,), (value,)),
            )  # fmt: skip


def _committed_unread(history: KafkaHistory, final: Contents, anomalies: Anomalies) -> None:
    polled: dict[tuple[Any, Any], list[tuple[int, tuple[int | None, ...]]]] = {}
    for reader, group, _ in group_readers(history):
        for key, (offsets, _) in reader.reads.items() if reader.type == OK else ():
            polled.setdefault((group, key), []).append((reader.ret, offsets))
    for event in history.worker_events:  # a processed record was polled, also if the history has no such poll
        if event.f in {"process", "dead-letter"} and event.type == OK:
            for key, offset in event.entries:
                polled.setdefault((event.group, key), []).append((event.ret, (offset,)))
    for (group, key), commits in commits_of(history.worker_events).items():
        polls = sorted(polled.get((group, key), ()), reverse=True)
        offsets_left = sorted((offset for offset in final.get(key, ()) if offset is not None), reverse=True)
        read: set[int | None] = set()
        for commit, committed in sorted(commits, key=lambda entry: entry[0].call):
            while polls and polls[-1][0] < commit.call:
                read.update(polls.pop()[1])
            while offsets_left and offsets_left[-1] < committed:
                offset = offsets_left.pop()
                if offset not in read:
                    anomalies.add(
                        UNREAD, key, (commit.index,), "group {} committed {} of {}, but no member had polled offset {}",
                        group, committed, key, offset, offsets=(offset,), subject=Subject((offset,), group=group),
                    )  # fmt: skip
