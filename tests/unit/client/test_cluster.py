"""Addresses are parsed, and the errors of a cluster become one sentence."""

import pytest
from kafka.errors import KafkaTimeoutError

from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed, InvalidInput


class TestCluster:
    @pytest.mark.parametrize(
        ("text", "name"),
        [("h", "h:9092"), ("h:1,i:2", "h:1,i:2"), (" h:1 , i ", "h:1,i:9092"), ("[::1]:9092", "::1:9092")],
    )
    def test_bootstrap_addresses(self, text, name):
        assert str(Cluster(text, {})) == name

    @pytest.mark.parametrize("text", ["", ",", "h:0", "h:x", ":9092", "h:70000", "h:²"])
    def test_invalid_addresses_are_refused(self, text):
        with pytest.raises(InvalidInput, match=r"^--bootstrap"):
            Cluster(text, {})

    def test_refusal_names_object_cluster_and_reason(self):
        cluster = Cluster("h:1", {})
        assert cluster.refusal("topic a", 36, "Topic 'a' already exists.") == "topic a already exists on h:1"
        assert cluster.refusal("topic a", 37, "Not more.") == "h:1 refused topic a: Not more (INVALID_PARTITIONS)"
        assert cluster.refusal("topic a", 9999, None) == "h:1 refused topic a (error 9999)"

    def test_open_sends_of_a_failed_command_do_not_hide_its_error(self, monkeypatch):
        class Producer:
            def close(self, timeout):
                raise KafkaTimeoutError("Timeout waiting for future")

        cluster = Cluster("h:1", {})
        monkeypatch.setattr(cluster, "_connect", lambda _kind, _config: Producer())
        with pytest.raises(Failed, match="the disk is full"), cluster.producer():
            raise Failed("the disk is full")
