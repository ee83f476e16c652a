"""The cluster lists a broker that never responds to the clients of a command."""

import socket

from kafka.cluster import ClusterMetadata
from kafka.net.manager import KafkaConnectionManager

from tautolog.client.cluster import Cluster

SILENT = 99


def test_producer_asks_a_broker_that_responds(broker, monkeypatch):
    update, connect, connected = ClusterMetadata.update_metadata, KafkaConnectionManager.get_connection, []

    def update_with_silent_broker(self, metadata):
        metadata.brokers.append((SILENT, "127.0.0.1", port, None))
        return update(self, metadata)

    def note_connection(self, node_id, *arguments, **options):
        connected.append(node_id)
        return connect(self, node_id, *arguments, **options)

    monkeypatch.setattr(ClusterMetadata, "update_metadata", update_with_silent_broker)
    monkeypatch.setattr(KafkaConnectionManager, "get_connection", note_connection)
    monkeypatch.setattr(KafkaConnectionManager, "least_loaded_node", lambda _: SILENT)  # the worst random choice
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        with Cluster(f"127.0.0.1:{port},{broker.bootstrap}", {}).producer(max_block_ms=20_000) as producer:
            assert producer.send("beside-a-silent-broker", b"1").get(20).offset == 0
    assert connected
    assert SILENT not in connected
