"""Checks requests for new topics and partitions, and returns the records for them.

The functions read the image and change nothing. The order of the checks and the messages are Kafka's, so a request
with several errors gets the same answer.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, Self

from tautolog.core.configs import definitions, effective, tiering
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import BadValue, Resource
from tautolog.core.controller.placement import Candidate, place
from tautolog.core.metadata import disks, names
from tautolog.core.metadata.cordons import is_cordoned
from tautolog.core.metadata.image import Image, PartitionImage, partition_record
from tautolog.core.metadata.records import NOT_EARLY, ConfigRecord, MetadataRecord, TopicRecord
from tautolog.core.runtime.ports import Chance
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.store_calls import URL
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_partitions import CreatePartitionsTopic
from tautolog.protocol.messages.create_topics import CreatableTopic

RELOAD_AFTER_EXCEPTION = Part.QUORUM

MAX_PARTITIONS: Final = 10_000
"""The maximum number of new partitions in one request."""

MAX_RECORDS: Final = 10_000
"""The maximum number of records in one change of the metadata."""

DEFAULT_FACTOR: Final = "default.replication.factor"
USUAL_FACTOR: Final = 3
"""The replicas of a topic if nobody has chosen a number, and the cluster has enough brokers."""
MAX_FACTOR: Final = "max.replication.factor"
"""A new topic gets at most this number of replicas, so that a program for a large cluster runs with a small one. 0 is no limit."""

_LONGEST_SENTENCE: Final = 8000
"""The most characters of an error message. With up to four bytes each, they fit into the 32767 bytes of a string in the
protocol."""


class _Why(NamedTuple):
    error: ErrorCode
    message: str | None


class Refusal(_Why):
    """The reason why the controller refuses a request. Long messages are shortened."""

    __slots__ = ()

    def __new__(cls, error: ErrorCode, message: str | None = None) -> Self:
        """Create a refusal. The message may quote text from a client."""
        if message is not None and len(message) > _LONGEST_SENTENCE:
            message = f"{message[:_LONGEST_SENTENCE]}…"
        return super().__new__(cls, error, message)


TOO_MANY_PARTITIONS: Final = Refusal(ErrorCode.POLICY_VIOLATION, "Excessively large number of partitions per request.")
TOO_MANY_RECORDS: Final = Refusal(ErrorCode.POLICY_VIOLATION, "Unable to perform excessively large batch operation.")
THROTTLED: Final = Refusal(ErrorCode.THROTTLING_QUOTA_EXCEEDED, "The throttling quota has been exceeded.")
DUPLICATE_NAME: Final = Refusal(ErrorCode.INVALID_REQUEST, "Duplicate topic name.")


def asks_too_much(config: BrokerConfig, topics: Sequence[CreatableTopic]) -> bool:
    """Return whether the topics of one request have too many partitions."""
    default = config.get_int("num.partitions")
    wanted = (len(t.assignments) or (default if t.num_partitions == -1 else t.num_partitions) for t in topics)
    return sum(max(count, 0) for count in wanted) > MAX_PARTITIONS


def topic_records(
    image: Image, config: BrokerConfig, topic: CreatableTopic, topic_id: bytes, chance: Chance
) -> list[MetadataRecord] | Refusal:
    """Return the records that create this topic."""
    if topic.name == names.METADATA_TOPIC:
        text = f"Creation of internal topic {topic.name} is prohibited."
        return Refusal(ErrorCode.INVALID_REQUEST, text)
    problem = names.problem(topic.name)
    if problem is not None:
        return Refusal(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
    if topic.name in image.topics:
        return Refusal(ErrorCode.TOPIC_ALREADY_EXISTS, f"Topic '{topic.name}' already exists.")
    other = image.collision(topic.name)
    if other is not None:
        text = f"Topic '{topic.name}' collides with existing topic: {other}"
        return Refusal(ErrorCode.INVALID_TOPIC_EXCEPTION, text)
    configs = {given.name: given.value for given in topic.configs}
    for name, value in configs.items():
        if value is None:
            return Refusal(ErrorCode.INVALID_CONFIG, f"Null value not supported for topic configs: {name}")
    overrides = {name: value for name, value in configs.items() if value is not None}
    refusal = check_topic_configs(image, config, topic.name, overrides)
    if refusal is not None:
        return refusal
    placed = _placement(image, config, topic, chance)
    if isinstance(placed, Refusal):
        return placed
    early_factor = _early_factor(image, config, topic, len(placed[0]))
    records: list[MetadataRecord] = [TopicRecord(topic.name, topic_id, early_factor)]
    records += (ConfigRecord(Resource.TOPIC, topic.name, name, value) for name, value in overrides.items())
    records += _partition_records(image, topic_id, 0, placed)
    return records


def _partition_records(image: Image, topic_id: bytes, first: int, placed: list[list[int]]) -> list[MetadataRecord]:
    """Return the records of new partitions, numbered from `first`. Replicas on live brokers are in sync."""
    records: list[MetadataRecord] = []
    for index, replicas in enumerate(placed, first):
        isr = disks.working(image, replicas) or [node for node in replicas if image.brokers[node].active]
        records.append(partition_record(index, topic_id, PartitionImage(replicas, isr, isr[0], 0, 0)))
    return records


def _candidates(image: Image, *, with_stopping: bool = False) -> list[Candidate]:
    """The brokers that can get replicas: all except cordoned ones. Fenced brokers may come back.

    Kafka leaves out those in a controlled shutdown. `with_stopping` counts them as fenced, which they will soon be.
    """
    return [
        Candidate(broker.node_id, broker.rack, not broker.active)
        for broker in image.brokers.values()
        if (with_stopping or broker.fenced or broker.active) and not is_cordoned(image, broker.node_id)
    ]


def check_topic_configs(image: Image, config: BrokerConfig, topic: str, overrides: Mapping[str, str]) -> Refusal | None:
    """Return a refusal if the configs of a topic are invalid, or None."""
    known = definitions.topic()
    for name in overrides:
        if name not in known:
            return Refusal(ErrorCode.INVALID_CONFIG, f"Unknown topic config name: {name}")
    values: dict[str, definitions.Value] = {}
    try:
        for name, text in overrides.items():
            values[name] = known[name].read(text)
    except BadValue as error:
        return Refusal(ErrorCode.INVALID_CONFIG, str(error))
    least = values.get("min.compaction.lag.ms", config.get_int("log.cleaner.min.compaction.lag.ms"))
    most = values.get("max.compaction.lag.ms", config.get_int("log.cleaner.max.compaction.lag.ms"))
    if isinstance(least, int) and isinstance(most, int) and least > most:
        text = f"conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms ({most})"
        return Refusal(ErrorCode.INVALID_CONFIG, text)
    if values.get(tiering.ENABLE) is True:
        return _check_tiered(config, topic, overrides)
    before = image.topics[topic].configs if topic in image.topics else {}
    problem = tiering.problem_of_change(before, overrides)
    return None if problem is None else Refusal(ErrorCode.INVALID_CONFIG, problem)


def _check_tiered(config: BrokerConfig, topic: str, overrides: Mapping[str, str]) -> Refusal | None:
    if topic in names.INTERNAL:
        return Refusal(ErrorCode.INVALID_CONFIG, f"The internal topic {topic} cannot have remote log storage.")
    problem = tiering.problem_of_tiered(effective.log_config(config, overrides), has_store=bool(config.get_str(URL)))
    return None if problem is None else Refusal(ErrorCode.INVALID_CONFIG, problem)


def _placement(image: Image, config: BrokerConfig, topic: CreatableTopic, chance: Chance) -> list[list[int]] | Refusal:
    """Return the replicas of each partition of a new topic."""
    if topic.assignments:
        return _assigned(image, topic, config.get_int(MAX_FACTOR))
    factor = wanted_factor(image, config, topic)
    count = config.get_int("num.partitions") if topic.num_partitions == -1 else topic.num_partitions
    if factor <= 0:
        text = "Replication factor must be larger than 0, or -1 to use the default value."
        return Refusal(ErrorCode.INVALID_REPLICATION_FACTOR, text)
    if count <= 0:
        text = "Number of partitions was set to an invalid non-positive value."
        return Refusal(ErrorCode.INVALID_PARTITIONS, text)
    factor = min(factor, config.get_int(MAX_FACTOR) or factor)
    return _place(image, count, factor, chance, with_stopping=not _is_factor_chosen(config, topic))


def wanted_factor(image: Image, config: BrokerConfig, topic: CreatableTopic) -> int:
    """Return the number of replicas that a request asks for."""
    if topic.assignments:
        return len(topic.assignments[0].broker_ids)
    return default_factor(image, config) if topic.replication_factor == -1 else topic.replication_factor


def default_factor(image: Image, config: BrokerConfig) -> int:
    """Return the number of replicas for a topic that names none. A rolling restart does not lower it."""
    if config.is_set(DEFAULT_FACTOR):
        return config.get_int(DEFAULT_FACTOR)
    return min(USUAL_FACTOR, max(len(_candidates(image, with_stopping=True)), 1))


def _is_factor_chosen(config: BrokerConfig, topic: CreatableTopic) -> bool:
    return topic.replication_factor != -1 or bool(topic.assignments) or config.is_set(DEFAULT_FACTOR)


def _early_factor(image: Image, config: BrokerConfig, topic: CreatableTopic, factor: int) -> int:
    """Return `TopicRecord.early_factor` for a topic that gets `factor` replicas."""
    if config.get_int(MAX_FACTOR) > 0 or factor == USUAL_FACTOR:
        return NOT_EARLY
    # One replica is no choice while the only broker is meant to get others. Internal topics have their own warning.
    is_forced = len(image.brokers) == 1 and default_factor(image, config) > 1 and topic.name not in names.INTERNAL
    return factor if is_forced or not _is_factor_chosen(config, topic) else NOT_EARLY


def _capped(image: Image, brokers: list[int], most: int) -> list[int]:
    """Shorten a manual list to `most` replicas. It was written for a larger cluster, so other brokers replace the missing ones."""
    if not 0 < most < len(brokers) or len(set(brokers)) < len(brokers):
        return brokers
    candidates = sorted(_candidates(image), key=lambda found: (found.fenced, found.node_id not in brokers))
    chosen = [candidate.node_id for candidate in candidates[:most]]
    return [broker for broker in brokers if broker in chosen] + [broker for broker in chosen if broker not in brokers]


def _place(
    image: Image,
    count: int,
    factor: int,
    chance: Chance,
    existing: Sequence[Sequence[int]] = (),
    *,
    with_stopping: bool = False,
) -> list[list[int]] | Refusal:
    candidates = _candidates(image, with_stopping=with_stopping)
    if all(candidate.fenced for candidate in candidates):
        text = f"Unable to replicate the partition {factor} time(s): All brokers are currently fenced"
        text += ", or have all their log directories cordoned." if len(candidates) < len(image.brokers) else "."
        return Refusal(ErrorCode.INVALID_REPLICATION_FACTOR, text)
    if factor > len(candidates):
        text = (
            f"Unable to replicate the partition {factor} time(s): The target replication factor of {factor} "
            f"cannot be reached because only {len(candidates)} broker(s) are registered "
            "or some brokers have all their log directories cordoned."
        )
        return Refusal(ErrorCode.INVALID_REPLICATION_FACTOR, text)
    if working := disks.working(image, (one.node_id for one in candidates)):  # a broker without a disk comes last
        candidates = [one._replace(fenced=one.node_id not in working) for one in candidates]
    return place(candidates, count, factor, chance, existing)


def _assigned(image: Image, topic: CreatableTopic, most: int) -> list[list[int]] | Refusal:
    """Return the replicas from a manual assignment."""
    manual = "A manual partition assignment was specified, but"
    if topic.replication_factor != -1:
        return Refusal(ErrorCode.INVALID_REQUEST, f"{manual} replication factor was not set to -1.")
    if topic.num_partitions != -1:
        return Refusal(ErrorCode.INVALID_REQUEST, f"{manual} numPartitions was not set to -1.")
    seen: dict[int, list[int]] = {}
    factor = len(_capped(image, topic.assignments[0].broker_ids, most))
    for assignment in topic.assignments:
        index = assignment.partition_index
        if index in seen:
            text = f"Found multiple manual partition assignments for partition {index}"
            return Refusal(ErrorCode.INVALID_REPLICA_ASSIGNMENT, text)
        seen[index] = _capped(image, assignment.broker_ids, most)
        refusal = _check_new_replicas(image, seen[index], factor)
        if refusal is not None:
            return refusal
    if sorted(seen) != list(range(len(seen))):
        text = "partitions should be a consecutive 0-based integer sequence"
        return Refusal(ErrorCode.INVALID_REPLICA_ASSIGNMENT, text)
    return [seen[index] for index in range(len(seen))]


def _check_new_replicas(image: Image, brokers: Sequence[int], factor: int) -> Refusal | None:
    """A list of another length than those of the other partitions is usually a typing error, which may leave one without a copy."""
    refusal = check_replicas(image, brokers)
    if refusal is None and len(brokers) != factor:
        text = f"The replicas {list(brokers)} do not fit the topic: its first partition has {factor} replica(s)."
        return Refusal(ErrorCode.INVALID_REPLICA_ASSIGNMENT, text)
    return refusal


def check_replicas(image: Image, brokers: Sequence[int], present: Sequence[int] = ()) -> Refusal | None:
    """Return a refusal if a manual list of replicas is invalid, or None. The `present` replicas may stay on cordoned brokers."""
    code = ErrorCode.INVALID_REPLICA_ASSIGNMENT
    if not brokers:
        return Refusal(code, "The manual partition assignment includes an empty replica list.")
    for position, broker in enumerate(brokers):
        if broker not in image.brokers:
            text = f"The manual partition assignment includes broker {broker}, but no such broker is registered."
            return Refusal(code, text)
        if broker in brokers[:position]:
            return Refusal(code, f"The manual partition assignment includes the broker {broker} more than once.")
        if broker not in present and is_cordoned(image, broker):
            text = (
                f"The manual partition assignment includes broker {broker}, but all its log directories are cordoned."
            )
            return Refusal(code, text)
    if not any(image.brokers[broker].active for broker in brokers):
        return Refusal(code, "All brokers specified in the manual partition assignment are fenced or in shutdown.")
    return None


def more_partitions(
    image: Image, config: BrokerConfig, wish: CreatePartitionsTopic, allowed: int, chance: Chance
) -> list[MetadataRecord] | Refusal:
    """Return the records that increase a topic to `wish.count` partitions. At most `allowed` partitions are new."""
    if wish.name == names.TRANSACTIONS_TOPIC:
        return Refusal(ErrorCode.INVALID_REQUEST, f"The number of partitions of {wish.name} cannot change.")
    topic = image.topics.get(wish.name)
    if topic is None:
        return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    count = len(topic.partitions)
    if wish.count == count:
        return Refusal(ErrorCode.INVALID_PARTITIONS, f"Topic already has {count} partition(s).")
    if wish.count < count:
        has = f"The topic {topic.name} currently has {count} partition(s)"
        text = f"{has}; {wish.count} would not be an increase."
        return Refusal(ErrorCode.INVALID_PARTITIONS, text)
    added = wish.count - count
    factor = len(topic.partitions[0].replicas) - len(topic.partitions[0].removing)
    most = config.get_int(MAX_FACTOR) and max(
        config.get_int(MAX_FACTOR), factor
    )  # the topic may be older than the limit
    assigned = [_capped(image, assignment.broker_ids, most) for assignment in wish.assignments or ()]
    if wish.assignments is not None:
        if len(wish.assignments) != added:
            text = (
                f"Attempted to add {added} additional partition(s), "
                f"but only {len(wish.assignments)} assignment(s) were specified."
            )
            return Refusal(ErrorCode.INVALID_REPLICA_ASSIGNMENT, text)
        for replicas in assigned:
            refusal = _check_new_replicas(image, replicas, factor)
            if refusal is not None:
                return refusal
    if added > allowed:
        return TOO_MANY_PARTITIONS
    existing = [[node for node in state.replicas if node not in state.removing] for state in topic.partitions]
    placed = assigned or _place(image, added, factor, chance, existing)
    return placed if isinstance(placed, Refusal) else _partition_records(image, topic.topic_id, count, placed)
