"""unseen: a record was acknowledged, and no successful operation polled it or got it in a share group.

Counted per key and record. A simulated run that a broker's failure has ended has none: its consumers had no time to read.
"""

from __future__ import annotations

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.verdict import Anomalies

ANOMALY = "unseen"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Find acknowledged records that nobody read."""
    failed = any(event.process.startswith("broker") for event in history.system_events("failed"))
    if failed and history.system_events("run") and not history.system_events("quiet"):
        return
    fetches = [event for event in history.worker_events if event.f == "share-fetch"]
    delivered = {(key, value) for fetch in fetches for key, _, value, _ in fetch.records}
    for key, log in history.partitions.items():
        unread = {value for value in log.acknowledged - log.polled if (key, value) not in delivered}
        sent = [(writer.index, value) for value, writer in log.writers.items() if value in unread] if unread else []
        got = history.read_otherwise(key) if unread else set()
        for index, value in sorted(sent, key=lambda entry: entry[0]):
            text = f"{{}} was acknowledged in {{}} and {'is in no successful poll' if value in got else 'never polled'}"
            anomalies.add(ANOMALY, key, (index,), text, value, key, records=(value,))
