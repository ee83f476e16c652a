"""redelivered, beyond-delivery-limit and unfinished: the guarantees of share groups (KIP-932).

* redelivered: a broker confirmed that a record was accepted or rejected, and delivered it to a fetch that began later. Another broker
  may do this, because a former leader delivers records until it knows of its successor. Per delivery.
* beyond-delivery-limit: a delivery count is above the limit of the group. Per delivery.
* unfinished: all work is finished (event `quiet`), but no member has accepted or rejected an acknowledged record, and the record has
  deliveries left. Each fetch with an unknown result may have used one. Per group, key and offset.

A delivered record that is not the record at its offset is a corrupt-payload.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

from tautolog_checkers.history.events import FAIL, INFO, OK
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.worker_events import WorkerEvent
from tautolog_checkers.verdict import Anomalies, Subject

REDELIVERED, BEYOND_LIMIT, UNFINISHED = "redelivered", "beyond-delivery-limit", "unfinished"

Finishing = dict[tuple[Any, Any, int], list[WorkerEvent]]
"""(Group, key, offset) -> the operations that may have accepted or rejected the record."""


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Check each delivery, then the end of the run."""
    fetches = [event for event in history.worker_events if event.f == "share-fetch"]
    finishing: Finishing = {}
    for event in history.worker_events:
        for key, offset, answer in event.records if event.f == "share-acknowledge" and event.type != FAIL else ():
            if answer in {"accept", "reject"}:
                finishing.setdefault((event.group, key, offset), []).append(event)
    for fetch in fetches:
        _deliveries(history, fetch, finishing, anomalies)
    if any(isinstance(end.value, dict) and end.value.get("converged") for end in history.system_events("quiet")):
        _unfinished(history, fetches, finishing, anomalies)


def _deliveries(history: KafkaHistory, fetch: WorkerEvent, finishing: Finishing, anomalies: Anomalies) -> None:
    for key, offset, value, count in fetch.records if fetch.type == OK else ():
        for answer in finishing.get((fetch.group, key, offset), ()):
            if answer.ret < fetch.call and answer.broker == fetch.broker:
                text = "offset {} of {} was delivered again after its acknowledgement was confirmed"
                anomalies.add(
                    REDELIVERED, key, (answer.index, fetch.index), text, offset, key, offsets=(offset,),
                    subject=Subject((offset,), group=fetch.group),
                )  # fmt: skip
                break
        if fetch.delivery_limit is not None and count > fetch.delivery_limit:
            text = "offset {} of {} was delivered {} times, but the limit is {}"
            anomalies.add(
                BEYOND_LIMIT, key, (fetch.index,), text, offset, key, count, fetch.delivery_limit, offsets=(offset,),
                subject=Subject((offset,), group=fetch.group),
            )  # fmt: skip
        log = history.partitions.get(key)
        if log is not None and offset in log.slots and value not in log.claimed(offset):
            text = "{} was delivered from offset {} of {}, which has {}"
            anomalies.add(
                "corrupt-payload", key, (fetch.index,), text, value, offset, key, log.slots[offset],
                offsets=(offset,),
            )  # fmt: skip


def _unfinished(history: KafkaHistory, fetches: list[WorkerEvent], finishing: Finishing, anomalies: Anomalies) -> None:
    limits = {(fetch.group, key): fetch.delivery_limit for fetch in fetches for key, _ in fetch.entries}
    unknown = Counter((fetch.group, key) for fetch in fetches if fetch.type == INFO for key, _ in fetch.entries)
    counts: Counter[tuple[Any, Any, int]] = Counter()
    for fetch in fetches:
        for key, offset, _, count in fetch.records:
            counts[fetch.group, key, offset] = max(count, counts[fetch.group, key, offset])
    for (group, key), limit in limits.items():
        log = history.partitions.get(key)
        if log is None or limit is None:
            continue
        for offset, value in log.slots.items():
            place = group, key, offset
            if value in log.acknowledged and place not in finishing and counts[place] + unknown[group, key] < limit:
                text = "offset {} of {} was neither accepted nor rejected, and had only {} of {} deliveries"
                anomalies.add(
                    UNFINISHED, key, (log.writers[value].index,), text, offset, key, counts[place], limit,
                    offsets=(offset,),
                )  # fmt: skip
