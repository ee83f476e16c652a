"""The demo waits for the end of its producer. So the producer must end after a failure too."""

import threading

from kafka import TopicPartition
from kafka.errors import KafkaTimeoutError

from tautolog.history.file import HistoryFile
from tautolog.local.load import clients


class SilentBrokerProducer:
    """A KafkaProducer whose broker never answers."""

    def __init__(self):
        self.config = {"client_id": "producer"}

    def partitions_for(self, _topic):
        raise KafkaTimeoutError("no answer")


def test_failed_producer_ends_and_keeps_its_exception(tmp_path, monkeypatch):
    monkeypatch.setattr(threading, "excepthook", lambda _: None)
    with HistoryFile(tmp_path / "history.jsonl") as recorder:
        producer = clients.OrderProducer(SilentBrokerProducer(), recorder, [TopicPartition("orders", 0)], range(1), 1.0)
        producer.thread.start()
        producer.thread.join()
    assert producer.finished.is_set()
    assert isinstance(producer.failure, KafkaTimeoutError)
