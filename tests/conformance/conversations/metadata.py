"""ApiVersions, Metadata and other descriptions of the cluster."""

from __future__ import annotations

import struct

from conformance.conversations.groups import ready
from conformance.talk import Talk, conversation
from tautolog.core import api
from tautolog.protocol.messages.alter_replica_log_dirs import (
    AlterReplicaLogDir,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirTopic,
)
from tautolog.protocol.messages.api_versions import ApiVersionsRequest
from tautolog.protocol.messages.describe_cluster import DescribeClusterRequest
from tautolog.protocol.messages.describe_log_dirs import DescribableLogDirTopic, DescribeLogDirsRequest
from tautolog.protocol.messages.describe_topic_partitions import (
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsRequestCursor,
    TopicRequest,
)
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic


def ask(talk: Talk, *names: str, version: int = 9, create: bool = False) -> None:
    """Note the metadata of some topics by name."""
    topics = [MetadataRequestTopic(bytes(16), name) for name in names]
    talk.ask(MetadataRequest(topics, create, False, False), version)


@conversation
def versions_served(talk: Talk) -> None:
    """The version ranges of the APIs that Tautolog supports."""
    served = {handler.key for handler in api.handlers().values()}
    for version in range(6):
        answer = talk.quietly(ApiVersionsRequest("talk", "1.0"), version)
        ours = sorted((k.api_key, k.min_version, k.max_version) for k in answer.api_keys if k.api_key in served)
        talk.note(f"v{version}", [answer.error_code, *[list(row) for row in ours]])


@conversation
def versions_refused(talk: Talk) -> None:
    """An unknown version gets error 35 in version 0. An invalid client name gets error 42."""
    for name, version in (("", "1"), ("a b", "1"), ("ok", ""), ("-x", "1")):
        answer = talk.quietly(ApiVersionsRequest(name, version), 3)
        talk.note(f"{name!r} {version!r}", [answer.error_code, len(answer.api_keys) > 0])
    talk["b"].socket.sendall(struct.pack(">ihhihb", 11, 18, 99, 7, 0, 0))
    head = talk["b"]._exactly(4)
    body = talk["b"]._exactly(struct.unpack(">i", head)[0])
    count = struct.unpack(">i", body[6:10])[0]
    rows = [struct.unpack(">hhh", body[10 + 6 * i : 16 + 6 * i]) for i in range(count)]
    talk.note("unknown version", [body[:6].hex(), [list(row) for row in rows if row[0] == 18]])


@conversation
def versions_of_the_expected_node(talk: Talk) -> None:
    """A client names the cluster and the node that it expects (KIP-1242). The right node answers with the features."""
    cluster = talk.quietly(DescribeClusterRequest(), 0).cluster_id
    for expected in ((cluster, 1), (cluster, 2), ("other", 1), (cluster, -1), (None, 1)):
        answer = talk.quietly(ApiVersionsRequest("talk", "1.0", *expected), 5)
        levels = sorted([feature.name, feature.max_version_level] for feature in answer.finalized_features)
        levels = [level for level in levels if level[0] != "kraft.version"]  # it depends on how Kafka was formatted
        talk.note("answer", [answer.error_code, bool(answer.api_keys), levels])


@conversation
def closed_without_answer(talk: Talk) -> None:
    """The broker closes the connection: unknown API key, unsupported version, incomplete body, controller API, negative length."""
    for frame in (
        struct.pack(">ihhih", 10, 999, 0, 1, -1),
        struct.pack(">ihhih", 10, 3, 99, 1, -1),
        struct.pack(">ihhih", 10, 3, 1, 1, -1),
        struct.pack(">ihhihb", 11, 52, 0, 1, -1, 0),
        struct.pack(">i", -5),
        struct.pack(">ihh", 4, 3, 1),
    ):
        connection = talk["x"]
        connection.socket.sendall(frame)
        try:
            end = connection.socket.recv(1) == b""
        except ConnectionError:
            end = True
        talk.note(frame.hex(), end)
        del talk.connections["x"]


@conversation
def metadata_each_version(talk: Talk) -> None:
    """One topic in every version."""
    topic = talk.topic(partitions=2)
    for version in range(14):
        ask(talk, topic, version=version)


@conversation
def metadata_none(talk: Talk) -> None:
    """A request without topics gets only the brokers."""
    for version in (1, 4, 9, 12, 13):
        ask(talk, version=version)


@conversation
def metadata_unknown(talk: Talk) -> None:
    """Unknown names without auto-creation, invalid names, unknown ids, an id with a wrong name."""
    topic = talk.topic()
    ask(talk, "metadata-unknown-nowhere", "a b", "..", "", "x" * 250)
    unknown = MetadataRequest([MetadataRequestTopic(b"\1" * 16, None)], False, False, False)
    talk.ask(unknown, 12)
    talk.ask(MetadataRequest([MetadataRequestTopic(b"\1" * 16, None)], False, False, False), 10)
    talk.ask(MetadataRequest([MetadataRequestTopic(talk.ids[topic], "wrong-name")], False, False, False), 12)
    talk.ask(MetadataRequest([MetadataRequestTopic(talk.ids[topic], None)], False, False, False), 12)


@conversation
def metadata_creates(talk: Talk) -> None:
    """With auto-creation, Metadata creates a topic with one partition. The first answer has an error such as LEADER_NOT_AVAILABLE."""
    name = "metadata-creates-me"
    request = MetadataRequest([MetadataRequestTopic(bytes(16), name)], True, False, False)
    answer = talk.until(lambda: talk.quietly(request, 9), lambda a: a.topics[0].error_code == 0)
    talk.note("created", answer.topics)
    old = MetadataRequest([MetadataRequestTopic(bytes(16), name + "-old")], False, False, False)
    talk.note("old", talk.until(lambda: talk.quietly(old, 3), lambda a: a.topics[0].error_code == 0).topics)


@conversation
def cluster_described(talk: Talk) -> None:
    """DescribeCluster in every version, and for controllers."""
    for version in range(3):
        talk.ask(DescribeClusterRequest(False, 1, False), version)
    talk.ask(DescribeClusterRequest(False, 2, False), 1)
    talk.ask(DescribeClusterRequest(False, 9, False), 1)
    talk.ask(DescribeClusterRequest(False, 1, True), 2)


@conversation
def topic_partitions_described(talk: Talk) -> None:
    """Several topics, a limit, a cursor, unknown names."""
    one, two = talk.topic("a", 3), talk.topic("b", 2)
    talk.ask(DescribeTopicPartitionsRequest([TopicRequest(one), TopicRequest(two)], 2000, None), 0)
    talk.ask(DescribeTopicPartitionsRequest([TopicRequest(two), TopicRequest(one)], 2, None), 0)
    cursor = DescribeTopicPartitionsRequestCursor(one, 2)
    talk.ask(DescribeTopicPartitionsRequest([TopicRequest(one), TopicRequest(two)], 2, cursor), 0)
    talk.ask(DescribeTopicPartitionsRequest([TopicRequest("tp-unknown"), TopicRequest("a b")], 2000, None), 0)
    talk.ask(
        DescribeTopicPartitionsRequest([TopicRequest(one)], 2000, DescribeTopicPartitionsRequestCursor(one, -1)), 0
    )


@conversation
def log_dirs_described(talk: Talk) -> None:
    """The log directories of the partitions. Sizes are not compared."""
    ready(talk)
    topic = talk.topic(partitions=2)
    for version in range(1, 6):
        answer = talk.quietly(DescribeLogDirsRequest([DescribableLogDirTopic(topic, [0, 1, 9])]), version)
        rows = [
            [t.name, sorted((p.partition_index, p.offset_lag, p.is_future_key) for p in t.partitions)]
            for r in answer.results
            for t in r.topics
        ]
        talk.note(
            f"v{version}",
            [answer.error_code, [r.error_code for r in answer.results], [[n, [list(p) for p in ps]] for n, ps in rows]],
        )


@conversation
def replica_moved_to_another_log_dir(talk: Talk) -> None:
    """Each broker has one log directory. So a replica can only stay where it is."""
    ready(talk)
    topic = talk.topic(partitions=2)
    described = talk.quietly(DescribeLogDirsRequest([DescribableLogDirTopic(topic, [0])]), 4)
    for version in (1, 2):
        for path in (described.results[0].log_dir, "/nowhere", "relative"):
            places = [AlterReplicaLogDirTopic(topic, [0, 9]), AlterReplicaLogDirTopic("unknown", [0])]
            answer = talk.quietly(AlterReplicaLogDirsRequest([AlterReplicaLogDir(path, places)]), version)
            rows = sorted(
                (t.topic_name == topic, p.partition_index, p.error_code) for t in answer.results for p in t.partitions
            )
            talk.note(f"v{version}", [list(row) for row in rows])
