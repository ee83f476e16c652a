"""Creates a topic from a description in a store: checks it with the cluster, copies its objects, and hands them to the controller.

The topic appears in one step at the end. Until then, `NOTE` in its future folder names the source, so that the next run continues
the copy.
"""

from __future__ import annotations

import uuid
from typing import Final, NamedTuple

from tautolog.client.admin import configs
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import CHANGE_MS, connect
from tautolog.client.protocol import Api
from tautolog.client.remote_restore import copying
from tautolog.client.remote_restore.bucket import Bucket
from tautolog.client.remote_restore.description import Description
from tautolog.client.restore import planned_configs, refuse_expired, warn_of_expired
from tautolog.core.remote import keys, restores
from tautolog.core.remote.restores import NOTE
from tautolog.core.runtime.store_calls import URL
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.create_topics import (
    CreatableTopic,
    CreatableTopicConfig,
    CreatableTopicResult,
    CreateTopicsRequest,
)

CREATE_TOPICS: Final = Api(api_keys.CREATE_TOPICS, 7, 7)


class RestoredTopic(NamedTuple):
    """The new topic."""

    name: str
    replication_factor: int
    configs: dict[str, str]
    is_retention_chosen: bool = False


async def restore(
    cluster: Cluster, source: Bucket, description: Description, wanted: RestoredTopic, progress: copying.Progress
) -> None:
    """Create the topic with the segments of the description. Raises `ClientError`."""
    logs = copying.copied_logs(description)
    if len(restores.encode_list(bytes(16), logs)) > restores.MOST_BYTES:
        count = sum(len(log.segments) for log in logs)
        raise InvalidInput(
            f"{count} segments are too many for one topic; restore parts of them with --offsets and --topic"
        )
    cluster_id, target = _store_of(cluster)

    def create(topic_id: bytes, *, validate_only: bool) -> CreatableTopicResult:
        given = [CreatableTopicConfig(*pair) for pair in (wanted.configs | {restores.CONFIG: topic_id.hex()}).items()]
        topic = CreatableTopic(wanted.name, len(logs), wanted.replication_factor, [], given)
        with connect(cluster, CHANGE_MS) as link:  # a copy can take longer than an idle connection lives
            request = CreateTopicsRequest([topic], CHANGE_MS, validate_only)
            results: list[CreatableTopicResult] = link.ask_controller(CREATE_TOPICS, request).topics
        (result,) = results
        return result

    topic_id = uuid.uuid4().bytes
    parent = keys.topic_folder(cluster_id, wanted.name, topic_id).rpartition("/")[0]
    note = f"{source.url}/{description.folder}".encode()
    checked = None
    for name in await target.folders(parent):
        if await target.get(f"{parent}/{name}/{NOTE}") == note:
            earlier = create(bytes.fromhex(name), validate_only=True)
            if earlier.error_code != ErrorCode.INCONSISTENT_TOPIC_ID:  # else it was restored and deleted
                topic_id, checked = bytes.fromhex(name), earlier
                break
    checked = checked or create(topic_id, validate_only=True)
    if checked.error_code == ErrorCode.INVALID_REPLICATION_FACTOR:
        refusal = cluster.refusal(f"topic {wanted.name}", checked.error_code, checked.error_message)
        raise Failed(f"{refusal}; choose fewer than {wanted.replication_factor} replicas with --replication-factor")
    cluster.check(f"topic {wanted.name}", checked)
    folder = f"{parent}/{topic_id.hex()}"
    effective = planned_configs(checked) | wanted.configs
    times = [segment.newest_ms for log in description.logs for segment in log.segments if segment.newest_ms >= 0]
    if checked.topic_id == topic_id:
        cluster.warn(
            f"an interrupted run has already created topic {wanted.name}, with the offsets that the store had then; "
            "if you need newer records, restore again under another name with --topic"
        )
    else:
        if not wanted.is_retention_chosen:
            refuse_expired(effective, max(times, default=None))
        await target.put(f"{folder}/{NOTE}", note)
        await copying.copy(source, description, target, folder, progress)
        await target.put(f"{folder}/{restores.LIST}", restores.encode_list(topic_id, logs))
        cluster.check(f"topic {wanted.name}", create(topic_id, validate_only=False))
    await target.delete([f"{folder}/{restores.LIST}", f"{folder}/{NOTE}"])
    warn_of_expired(cluster, effective, min(times, default=None))


def _store_of(cluster: Cluster) -> tuple[str, Bucket]:
    """Return the id of a cluster, and its store."""
    with connect(cluster) as link:
        cluster_id = link.metadata([]).cluster_id
        found = configs.of_broker(link, link.to_controller(), [URL]).get(URL)
    if found is None or not found.value or not cluster_id:
        raise Failed(f"{cluster} has no object store: start its brokers with --remote-storage")
    return cluster_id, Bucket(found.value, read_only=False)
