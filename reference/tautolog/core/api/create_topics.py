"""CreateTopics, versions 2-7: create topics, or only check whether it is possible.

All valid topics of a request are created together. From version 5 the answer has the configs of each topic (KIP-525), from version 7 also its
id. The answer comes when the topics are committed in the metadata log. A large request is prepared in slices, and other requests can
overtake it meanwhile.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from tautolog.core.api._restores import Restore, is_restore
from tautolog.core.api._sliced import now_or_in_slices
from tautolog.core.configs import definitions, effective, min_insync
from tautolog.core.configs.definitions import Source
from tautolog.core.controller.controller import Draft, not_controller
from tautolog.core.controller.creation import DUPLICATE_NAME, THROTTLED, Refusal
from tautolog.core.metadata.records import MetadataRecord, PartitionRecord, TopicRecord
from tautolog.core.runtime.node import Durable, Peer, Request
from tautolog.core.runtime.slices import Work
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.create_topics import (
    CreatableTopic,
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
)


def handle(broker: Services, peer: Peer, request: Request) -> None:
    """Create the valid topics, and answer with an error for the others. A duplicate name gets one error and no topic."""
    body = request.body
    assert isinstance(body, CreateTopicsRequest)
    if is_restore(body):
        Restore(broker, peer, request, body).begin()
    else:
        now_or_in_slices(broker, peer, request, _creating(broker, peer, request, body))


def _creating(broker: Services, peer: Peer, request: Request, body: CreateTopicsRequest) -> Work:
    counts = Counter(topic.name for topic in body.topics)
    single = [topic for topic in body.topics if counts[topic.name] == 1]
    drafts = yield from broker.controller.drafting(single)
    if broker.quorum.leader is None:  # it has resigned meanwhile
        broker.reply(request.token, not_controller(CreateTopicsResponse), Durable.NOTHING)
        return
    waits = {} if body.validate_only else _count_against_quota(broker, peer, single, drafts)
    single = [topic for topic in single if topic.name not in waits]
    outcomes = broker.controller.create_topics(single, drafts, validate_only=body.validate_only)
    results = []
    inherited = _inherited(broker)
    for topic, outcome in zip(single, outcomes, strict=True):
        if isinstance(outcome, Refusal):
            results.append(_refused(topic.name, outcome))
        else:
            configs = _configs(broker, inherited, topic, outcome) if request.version >= 5 else []
            results.append(_created(topic.name, outcome, configs))
    results += (_refused(name, DUPLICATE_NAME) for name, count in counts.items() if count > 1)
    results += (_refused(name, THROTTLED) for name in waits)
    broker.controller.answer(request.token, CreateTopicsResponse(max(waits.values(), default=0), results))


def _count_against_quota(
    broker: Services, peer: Peer, topics: list[CreatableTopic], drafts: Mapping[str, Draft]
) -> dict[str, int]:
    """Count the partitions of the new topics. Return the names of those that exceed the client's quota, with their waits."""
    waits: dict[str, int] = {}
    if broker.quotas.limits_mutations(peer):
        for name in (topic.name for topic in topics if topic.name not in broker.controller.image.topics):
            records = drafts[name].records if name in drafts else ()  # an invalid topic has no draft, and costs nothing
            if wait_ms := broker.quotas.count_mutations(peer, sum(isinstance(one, PartitionRecord) for one in records)):
                waits[name] = wait_ms
    return waits


def _created(
    name: str, records: Sequence[MetadataRecord], configs: list[CreatableTopicConfigs]
) -> CreatableTopicResult:
    """Return the answer for a topic that these records create."""
    topic_id = next(record.topic_id for record in records if isinstance(record, TopicRecord))
    partitions = [record for record in records if isinstance(record, PartitionRecord)]
    factor = len(partitions[0].replicas)
    return CreatableTopicResult(name, topic_id, ErrorCode.NONE, None, ErrorCode.NONE, len(partitions), factor, configs)


def _refused(name: str, refusal: Refusal) -> CreatableTopicResult:
    return CreatableTopicResult(name, ZERO_UUID, refusal.error, refusal.message)


def _inherited(broker: Services) -> dict[str, CreatableTopicConfigs]:
    """Return the configs of a topic that sets none, with their sources. The topics of an answer share these objects."""
    return {
        name: _config(name, *effective.inherited(broker.config, definition))
        for name, definition in sorted(definitions.topic().items())
        if not definition.internal
    }


def _configs(
    broker: Services,
    inherited: dict[str, CreatableTopicConfigs],
    topic: CreatableTopic,
    records: Sequence[MetadataRecord],
) -> list[CreatableTopicConfigs]:
    """Return all configs of the topic in the order of their names."""
    found = inherited | {given.name: _config(given.name, given.value, Source.DYNAMIC_TOPIC) for given in topic.configs}
    replicas = next(record.replicas for record in records if isinstance(record, PartitionRecord))
    default = min_insync.by_replicas(replicas, adding=())
    if min_insync.raised(broker.config, [given.name for given in topic.configs], default):
        found[min_insync.MIN_INSYNC] = _config(min_insync.MIN_INSYNC, str(default), Source.DEFAULT)
    return [found[name] for name in sorted(found)]


def _config(name: str, value: str | None, source: Source) -> CreatableTopicConfigs:
    return CreatableTopicConfigs(name, value, read_only=False, config_source=source, is_sensitive=False)
