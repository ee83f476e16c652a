"""With `audit.changes`, each successful change has a line with its principal, and no line has a secret."""

import pytest

from support.broker.permissions import GuardedBroker, creating, deleting, peer_of
from support.broker.stepper import WALL_MS
from support.clusters.cluster_world import ClusterWorld
from support.wire.logins import upsertion
from tautolog.core.configs.definitions import Resource
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages import alter_configs as replacing
from tautolog.protocol.messages import alter_user_scram_credentials as users
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.records.record import build
from tautolog.sim import requests

ANNA = peer_of("anna")
SECRET = "swordfish"


@pytest.fixture
def world():
    """Anna is no super user, so her requests also pass the checks that edit a response."""
    world = GuardedBroker(audit_changes="true", allow_anonymous_listeners="PLAINTEXT")
    on_cluster = [f"allow anna {operation} cluster" for operation in ("create", "alter", "alter_configs")]
    world.ask(creating(*on_cluster, "allow anna all topic orders", "allow anna describe topic new"), 3)
    world.controller.create_topic("orders", 1, {})
    return world


def changes(world, body, version):
    """Return the fields of the new lines, after the name of the request."""
    world.reports.clear()
    world.ask_as(ANNA, body, version)
    lines = [line for line in world.reports if line.startswith("changed ")]
    prefix = "changed principal=User:anna host=127.0.0.1 listener="
    assert all(line.startswith(prefix) for line in lines), lines
    assert all(f" request={type(body).__name__.removesuffix('Request')} " in line for line in lines)
    return [line.split(" ", 5)[5] for line in lines]


def test_changes_have_no_lines_by_default():
    for settings, count in (({}, 0), ({"audit_changes": "true"}, 1)):
        world = GuardedBroker(**settings)
        world.ask(requests.create_topic("orders"), 7)
        assert sum(line.startswith("changed ") for line in world.reports) == count


def test_topics(world):
    created = requests.create_topic("new", 2, {"retention.ms": "5000"})
    assert changes(world, created, 7) == ['resource=Topic:new configs="retention.ms=5000"']
    assert changes(world, requests.create_partitions("orders", 3), 3) == ["resource=Topic:orders partitions=3"]
    world.ask(requests.produce("orders", bytearray(build([(None, b"x")], timestamp=WALL_MS))), 9)
    assert changes(world, requests.delete_records("orders", -1), 2) == ["resource=Topic:orders partition=0 before=1"]
    assert changes(world, requests.reassign("orders", 0, [1]), 0) == ["resource=Topic:orders partition=0 replicas=1"]
    by_id = DeleteTopicsRequest([DeleteTopicState(None, world.broker.image.topics["orders"].topic_id)])
    assert changes(world, by_id, 6) == ["resource=Topic:orders"]


def test_topic_that_is_created_automatically_names_its_client(world):
    world.ask_as(ANNA, MetadataRequest([MetadataRequestTopic(name="new")], allow_auto_topic_creation=True), 9)
    assert any("User:anna" in line and "request=CreateTopics resource=Topic:new" in line for line in world.reports)


def test_failed_denied_and_only_validated_changes_have_no_line(world):
    world.controller.create_topic("secret", 1, {})
    validated = requests.create_topic("new")
    validated.validate_only = True
    assert changes(world, validated, 7) == []
    assert changes(world, requests.create_topic("orders"), 7) == []
    assert changes(world, requests.alter_configs("orders", {"retention.ms": "soon"}), 1) == []
    both = DeleteTopicsRequest(topic_names=["secret", "orders"])
    assert changes(world, both, 5) == ["resource=Topic:orders"]


def test_configs(world):
    assert changes(world, requests.alter_configs("orders", {"cleanup.policy": "compact", "retention.ms": None}), 1) == [
        "resource=Topic:orders operation=Set config=cleanup.policy value=compact",
        "resource=Topic:orders operation=Delete config=retention.ms",
    ]
    resource = replacing.AlterConfigsResource(Resource.TOPIC, "orders", [replacing.AlterableConfig("segment.ms", "9")])
    assert changes(world, replacing.AlterConfigsRequest([resource]), 2) == [
        "resource=Topic:orders operation=DeleteAll",
        "resource=Topic:orders operation=Set config=segment.ms value=9",
    ]
    assert changes(world, requests.alter_configs("1", {"root": "WARN"}, Resource.BROKER_LOGGER), 1) == [
        "resource=BrokerLogger:1 operation=Set config=root value=WARN"
    ]


def test_texts_in_the_configs_of_a_broker_are_hidden(world):
    names = ["listener.name.plaintext.ssl.key.password", "listener.name.plaintext.ssl.keystore.location", "my.token"]
    values = dict.fromkeys(names, SECRET) | {"log.retention.ms": "7000"}
    lines = changes(world, requests.alter_configs("1", values, Resource.BROKER), 1)
    assert [line.rpartition(" value=")[2] for line in lines] == ["hidden", "hidden", "hidden", "7000"]


def test_acls(world):
    line = "resource=Topic:shop. pattern=Prefixed permission=Allow operation=Read acl_principal=User:bob acl_host=*"
    assert changes(world, creating("allow bob read topic shop....", "allow bob read topic ..."), 3) == [line]
    assert changes(world, deleting("allow bob read topic shop....", "allow carl read topic none"), 3) == [line]


def test_quotas(world):
    entity = [quotas.AlterClientQuotasRequestEntityData(*part) for part in (("user", "bob"), ("client-id", None))]
    operations = [quotas.OpData("producer_byte_rate", 1e7, False), quotas.OpData("consumer_byte_rate", 0, True)]
    assert changes(
        world, quotas.AlterClientQuotasRequest([quotas.AlterClientQuotasRequestEntryData(entity, operations)]), 1
    ) == [
        'client-id="<default>" user=bob quota=producer_byte_rate value=10000000',
        'client-id="<default>" user=bob quota=consumer_byte_rate value=removed',
    ]


def test_users(world):
    added = users.AlterUserScramCredentialsRequest([], [upsertion("bob", SECRET)])
    assert changes(world, added, 0) == ["resource=User:bob operation=Set mechanism=SCRAM-SHA-256"]
    deletions = [users.ScramCredentialDeletion(name, 1) for name in ("bob", "nobody")]
    deleted = users.AlterUserScramCredentialsRequest(deletions, [])
    assert changes(world, deleted, 0) == ["resource=User:bob operation=Delete mechanism=SCRAM-SHA-256"]


def test_change_has_one_line_in_a_cluster_whichever_broker_gets_it():
    world = ClusterWorld(0, audit_changes="true")
    world.start()
    for node_id in world.processes:
        world.ask(node_id, requests.create_topic(f"via-{node_id}"), 7)
        world.ask(node_id, requests.alter_configs(f"via-{node_id}", {"retention.ms": "5000"}), 1)
        assert sum("changed " in line and f"Topic:via-{node_id}" in line for line in world.reports) == 2
