"""What the members of a share group have been told so far, by the reference's responses."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Final, TypeAlias

import attrs

from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.core.share.sessions import FINAL_EPOCH, INITIAL_EPOCH
from tautolog.testing.compare.allowed.entries import Case
from tautolog.testing.compare.requests import Values, errors_of, find, partitions_of

Place: TypeAlias = tuple[str, int]
"""A topic id and an index. A session can have two ids for the name of one topic."""

_MAX_SPAN: Final = 10_000
"""No example has more records, but a wrong response may have any offset."""


def by_place(values: Values, field: str = "") -> dict[Place, Values]:
    """The entry of each partition in a request or a response that has topic ids."""
    topics = values.get(field) if field else values.get("topics") or values.get("responses")
    return {
        (topic["topic_id"], entry if type(entry) is int else entry["partition_index"]): entry
        for topic in topics or ()
        for entry in topic["partitions"]
    }


def offsets_of(span: Values) -> range:
    """The offsets of acquired or acknowledged records."""
    return range(span["first_offset"], min(span["last_offset"] + 1, span["first_offset"] + _MAX_SPAN))


def acknowledged(entry: Values) -> Iterator[tuple[int, int]]:
    """The offset and the type of each acknowledgement in the entry of a partition."""
    for span in entry["acknowledgement_batches"]:
        types = span["acknowledge_types"]
        if len(types) == 1:
            types = types * len(offsets_of(span))
        yield from zip(offsets_of(span), types, strict=False)


@attrs.define
class SharePartition:
    """What has happened to one partition since the group's offsets were last altered or deleted there."""

    deliveries: Counter[int] = attrs.field(factory=Counter)
    holders: dict[int, str] = attrs.field(factory=dict)
    finished: set[int] = attrs.field(factory=set)
    """The offsets that a member has accepted or rejected."""
    left_behind: dict[int, str] = attrs.field(factory=dict)
    """The last holders of the records whose session had dropped the partition before it ended."""
    min_start_offset: int = 0
    is_assigned: bool = False
    has_stored_start: bool = False
    """Whether Apache Kafka must have stored a start offset."""


class ShareHistory:
    """One group, up to the request that has the difference."""

    def __init__(self, case: Case, group: str) -> None:
        self.partitions: defaultdict[Place, SharePartition] = defaultdict(SharePartition)
        self.log_starts: Counter[Place] = Counter()
        self.transactional: defaultdict[Place, set[int]] = defaultdict(set)
        """The offsets of the records of transactions."""
        self.configs: dict[str, str] = {}
        self.fetched: set[Place] = set()
        self.loading: set[Place] = set()
        """The partitions whose fetches have all ended early, with the records or the errors of others."""
        self.reset: set[Place] = set()
        """The partitions whose offsets were altered or deleted after a fetch."""
        self.used_after_reset: set[Place] = set()
        self.just_freed: set[tuple[Place, int]] = set()
        """The records of the sessions that have ended since the last fetch."""
        self.late_topic_ids: set[str] = set()
        """The topics that were created after the group had named them."""
        self.altered_topic_ids: set[str] = set()
        self._group = group
        self._named: set[str] = set()
        self._topic_ids: dict[str, str] = {}
        self._sessions: dict[str, set[Place]] = {}
        for exchange in case.history:
            if exchange.request is not case.request and exchange.expected:
                self._learn(exchange.request.api, exchange.request.values, exchange.expected)

    @property
    def reads_committed(self) -> bool:
        """Whether the group skips aborted records."""
        return self.configs.get("share.isolation.level") == "read_committed"

    def skippable(self, place: Place) -> set[int]:
        """The offsets that a broker may pass without an acknowledgement, because they are deleted or may be aborted."""
        offsets = set(range(self.log_starts[place]))
        if self.reads_committed:
            offsets |= self.transactional[place] - self.partitions[place].deliveries.keys()
        return offsets - self.partitions[place].finished

    def acknowledge(self, values: Values, response: Values) -> None:
        """Take the successful acknowledgements of a ShareFetch or a ShareAcknowledge."""
        results = by_place(response)
        for place, entry in by_place(values).items():
            result = results.get(place, {})
            if result.get("acknowledge_error_code", result.get("error_code")) != "NONE":
                continue
            partition = self.partitions[place]
            for offset, acknowledge_type in acknowledged(entry):
                if acknowledge_type == AcknowledgeType.RENEW or partition.holders.get(offset) != values["member_id"]:
                    continue
                del partition.holders[offset]
                partition.has_stored_start |= offset >= self.log_starts[place]
                if acknowledge_type != AcknowledgeType.RELEASE:
                    partition.finished.add(offset)

    def _learn(self, api: str, values: Values, response: Values) -> None:
        if api == "metadata":
            self._learn_topics(response)
        elif api in {"produce", "delete_records"}:
            self._learn_offsets(values, response)
        elif api == "incremental_alter_configs":
            for resource in values["resources"]:
                if resource["resource_name"] == self._group:
                    self.configs |= {config["name"]: config["value"] for config in resource["configs"]}
        elif api == "delete_groups":
            if any(result["group_id"] == self._group and not errors_of(result) for result in response["results"]):
                self._named.clear()
                self._reset(set(self.partitions) | self.fetched)
        elif values.get("group_id") == self._group and response.get("error_code") == "NONE":
            self._learn_of_group(api, values, response)

    def _learn_topics(self, response: Values) -> None:
        for topic in response.get("topics", ()):
            name, topic_id = topic["name"], topic.get("topic_id")
            if topic_id and not errors_of(topic) and self._topic_ids.get(name) != topic_id:
                self._topic_ids[name] = topic_id
                if name in self._named:
                    self.late_topic_ids.add(topic_id)

    def _learn_offsets(self, values: Values, response: Values) -> None:
        batches = {(topic, index): entry.get("records") for topic, index, entry in partitions_of(values)}
        for topic, index, result in partitions_of(response):
            place = self._topic_ids.get(topic, ""), index
            batch = batches.get((topic, index))
            self.log_starts[place] = max(self.log_starts[place], result.get("low_watermark", 0))
            if batch and batch.get("transactional") and not errors_of(result):
                first = result["base_offset"]
                self.transactional[place].update(range(first, first + len(batch["entries"]) * batch["copies"]))

    def _learn_of_group(self, api: str, values: Values, response: Values) -> None:
        if api in {"share_fetch", "share_acknowledge"}:
            self._learn_session(api, values, response)
        elif api == "share_group_heartbeat":
            self._named.update(values["subscribed_topic_names"] or ())
            for place in by_place(response["assignment"] or {}, "topic_partitions"):
                self.partitions[place].is_assigned = True
        elif api == "delete_share_group_offsets":
            topic_ids = {topic["topic_id"] for topic in response["responses"] if not errors_of(topic)}
            self._reset({place for place in set(self.partitions) | self.fetched if place[0] in topic_ids})
        elif api == "alter_share_group_offsets":
            self._named.update(find(values, "topic_name"))
            starts = {(topic, index): entry["start_offset"] for topic, index, entry in partitions_of(values)}
            for place, result in by_place(response).items():
                self.altered_topic_ids.add(place[0])
                if not errors_of(result):
                    start = starts[place[0].partition("#")[0], place[1]]
                    self._reset({place})
                    self.partitions[place] = SharePartition(min_start_offset=max(start, 0), has_stored_start=start >= 0)

    def _reset(self, places: set[Place]) -> None:
        self.reset |= places & self.fetched
        for place in places:
            self.partitions.pop(place, None)

    def _learn_session(self, api: str, values: Values, response: Values) -> None:
        member_id, epoch = values["member_id"], values["share_session_epoch"]
        self.used_after_reset |= self.reset
        self.acknowledge(values, response)
        if epoch == FINAL_EPOCH:
            self._end_session(member_id)
            return
        if api != "share_fetch":
            return
        self.just_freed.clear()
        session = set() if epoch == INITIAL_EPOCH else self._sessions.get(member_id, set())
        session |= by_place(values).keys()
        session -= by_place(values, "forgotten_topics_data").keys()
        self._sessions[member_id] = session
        if errors_of(response) or any(find(response, "acquired_records")):
            self.loading |= session - self.fetched
        else:
            self.loading -= session
        self.fetched |= session
        for place, result in by_place(response).items():
            partition = self.partitions[place]
            for span in result["acquired_records"]:
                for offset in offsets_of(span):
                    partition.deliveries[offset] = span["delivery_count"]
                    partition.holders[offset] = member_id
                    partition.left_behind.pop(offset, None)

    def _end_session(self, member_id: str) -> None:
        session = self._sessions.pop(member_id, set())
        for place, partition in self.partitions.items():
            for offset in [offset for offset, holder in partition.holders.items() if holder == member_id]:
                del partition.holders[offset]
                if place in session:
                    self.just_freed.add((place, offset))
                else:
                    partition.left_behind[offset] = member_id
