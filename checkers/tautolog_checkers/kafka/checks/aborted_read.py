"""G1a (aborted read): a successful operation polled a record whose send failed.

Counted per polled record, as in Jepsen: a record that one operation polled twice counts twice. A failed transaction that polled
its own record is no aborted read, because its reads do not count, but a precommitted read.
"""

from __future__ import annotations

from tautolog_checkers.history.events import OK
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.verdict import Anomalies

ANOMALY = "G1a"


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Report each poll of a record whose send failed."""
    failed = {key: log.failed for key, log in history.partitions.items() if log.failed}
    if not failed:
        return
    for reader in history.transactions:
        if reader.type != OK:
            continue
        for key, (_, values) in reader.reads.items():
            if key not in failed:
                continue
            writers = history.partitions[key].writers
            for value in [value for value in values if value in failed[key]]:
                writer = writers[value]
                anomalies.add(
                    ANOMALY, key, (writer.index, reader.index), "{} was polled from {}, but its send failed", value, key,
                    records=(value,),
                )  # fmt: skip
