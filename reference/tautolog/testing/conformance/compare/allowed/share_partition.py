"""What the members of a share group have been told about a partition. The reference says what else it could deliver."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, TypeAlias

from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.core.share.sessions import FINAL_EPOCH, INITIAL_EPOCH
from tautolog.testing.conformance.compare.allowed.entries import Case, by_partition
from tautolog.testing.conformance.compare.allowed.log_history import COMMIT, log_start, marker_of, records_in
from tautolog.testing.conformance.compare.requests import Values, errors_of, find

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


def name_of(place: Place) -> tuple[str, int]:
    """The same partition by the name of its topic."""
    return place[0].partition("#")[0], place[1]


def has_config(case: Case, group: str, value: str) -> bool:
    """Whether the example has given a config of the group this value."""
    resources = [change.request.values["resources"][0] for change in case.earlier("incremental_alter_configs")]
    configs = [resource["configs"] for resource in resources if resource["resource_name"] == group]
    return value in find(configs, "value")


class SharePartition:
    """One partition of a group, before the request. A reset is an alteration or a deletion of the group's offset."""

    def __init__(self, case: Case, group: str, place: Place) -> None:
        self._case = case
        self._group = group
        self._place = place
        self._readers: set[str] = set()  # the members whose sessions have the partition
        self.was_fetched = False
        self.is_loading = False
        """Whether all its fetches have ended early, with the records or the errors of other partitions."""
        self.finished_before_reset: set[int] | None = None
        """None unless a reset has come after a fetch."""
        self._begin(-1)
        for exchange in case.history:
            if exchange.request is not case.request and exchange.expected:
                self._learn(exchange.request.api, exchange.request.values, exchange.expected)

    def _begin(self, start_offset: int) -> None:
        self.altered_start = start_offset
        self.has_stored_start = start_offset >= 0
        self.is_assigned = False
        self.delivered: set[int] = set()
        self.holders: dict[int, str] = {}
        self.finished: set[int] = set()
        self.left_behind: dict[int, str] = {}
        """The last holders of the records whose session had dropped the partition before it ended."""
        self.just_freed: set[int] = set()
        """The records of the sessions that have ended since the last fetch."""

    def skippable(self) -> set[int]:
        """The offsets that a broker may pass without an acknowledgement, because they are deleted or uncommitted."""
        offsets = set(range(log_start(self._case, *name_of(self._place))))
        if has_config(self._case, self._group, "read_committed"):
            records = records_in(self._case, *name_of(self._place))
            offsets |= {record["offset"] for record in records if marker_of(record, records) != COMMIT}
        return offsets - self.finished

    def _learn(self, api: str, values: Values, response: Values) -> None:
        if api == "delete_groups":
            if any(result["group_id"] == self._group and not errors_of(result) for result in response["results"]):
                self._reset(-1)
        elif values.get("group_id") != self._group or response.get("error_code") != "NONE":
            return
        elif api in {"share_fetch", "share_acknowledge"}:
            self._acknowledge(values, by_place(response).get(self._place, {}))
            if values["share_session_epoch"] == FINAL_EPOCH:
                self._end_session(values["member_id"])
            elif api == "share_fetch":
                self._fetch(values, response)
        elif api == "share_group_heartbeat":
            self.is_assigned |= self._place in by_place(response["assignment"] or {}, "topic_partitions")
        elif api == "delete_share_group_offsets":
            if any(topic["topic_id"] == self._place[0] and not errors_of(topic) for topic in response["responses"]):
                self._reset(-1)
        elif api == "alter_share_group_offsets" and by_place(response).get(self._place, {}).get("error_code") == "NONE":
            self._reset(by_partition(values)[name_of(self._place)]["start_offset"])

    def _reset(self, start_offset: int) -> None:
        if self.was_fetched:
            self.finished_before_reset = self.finished | (self.finished_before_reset or set())
        self._begin(start_offset)

    def _acknowledge(self, values: Values, result: Values) -> None:
        if (
            self._place not in by_place(values)
            or result.get("acknowledge_error_code", result.get("error_code")) != "NONE"
        ):
            return
        for offset, acknowledge_type in acknowledged(by_place(values)[self._place]):
            if acknowledge_type != AcknowledgeType.RENEW and self.holders.get(offset) == values["member_id"]:
                del self.holders[offset]
                self.has_stored_start |= offset >= log_start(self._case, *name_of(self._place))
                if acknowledge_type != AcknowledgeType.RELEASE:
                    self.finished.add(offset)

    def _fetch(self, values: Values, response: Values) -> None:
        member_id = values["member_id"]
        self.just_freed.clear()
        if values["share_session_epoch"] == INITIAL_EPOCH:
            self._readers.discard(member_id)
        if self._place in by_place(values):
            self._readers.add(member_id)
        if self._place in by_place(values, "forgotten_topics_data"):
            self._readers.discard(member_id)
        if member_id in self._readers:
            has_ended_early = bool(errors_of(response)) or any(find(response, "acquired_records"))
            self.is_loading = has_ended_early and (self.is_loading or not self.was_fetched)
            self.was_fetched = True
        for span in by_place(response).get(self._place, {}).get("acquired_records", ()):
            for offset in offsets_of(span):
                self.delivered.add(offset)
                self.holders[offset] = member_id
                self.left_behind.pop(offset, None)

    def _end_session(self, member_id: str) -> None:
        for offset in [offset for offset, holder in self.holders.items() if holder == member_id]:
            del self.holders[offset]
            if member_id in self._readers:
                self.just_freed.add(offset)
            else:
                self.left_behind[offset] = member_id
        self._readers.discard(member_id)


def described(case: Case) -> SharePartition:
    """The partition that has the difference in a DescribeShareGroupOffsets."""
    [partition] = [
        SharePartition(case, group["group_id"], place)
        for group in case.actual["groups"]
        for place, entry in by_place(group).items()
        if entry is case.difference.actual_entry
    ]
    return partition
