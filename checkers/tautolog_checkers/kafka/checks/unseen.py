"""unseen: a record was acknowledged, and no successful operation polled it or got it in a share group.

Counted per key and record.
"""

from __future__ import annotations

from tautolog_checkers.history.events import OK
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.verdict import Anomalies

ANOMALY = "unseen"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Find acknowledged records that nobody read."""
    fetches = [event for event in history.worker_events if event.f == "share-fetch"]
    delivered = {(key, value) for fetch in fetches for key, _, value, _ in fetch.records}
    for key, log in history.partitions.items():
        unread = {value for value in log.acknowledged - log.polled if (key, value) not in delivered}
        sent = [(writer.index, value) for value, writer in log.writers.items() if value in unread] if unread else []
        polls = (one.reads[key][1] for one in history.transactions if one.type != OK and key in one.reads)
        polled = {value for values in polls for value in values} if unread else set()
        for index, value in sorted(sent, key=lambda entry: entry[0]):
            text = "{} was acknowledged in {} and never polled" + " by a successful operation" * (value in polled)
            anomalies.add(ANOMALY, key, (index,), text, value, key, records=(value,))
