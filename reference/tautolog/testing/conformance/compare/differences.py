"""Finds the differences between two responses in their normal form, and decides which of them fail a run.

A difference fails a run if a client would act on it. For example, the reference refuses a heartbeat of a former member.
The broker under test could differ from it in these ways:

>>> heartbeat = Request("heartbeat", 4, "classic-1", {})
>>> def compare(expected, actual):
...     for difference in differences(heartbeat, {"error_code": expected}, {"error_code": actual}):
...         print(difference.kind, "-", difference.name)
>>> compare("UNKNOWN_MEMBER_ID", "NONE")
accepted - Heartbeat error_code: NONE instead of UNKNOWN_MEMBER_ID
>>> compare("UNKNOWN_MEMBER_ID", "REBALANCE_IN_PROGRESS")
other-error - Heartbeat error_code: REBALANCE_IN_PROGRESS instead of UNKNOWN_MEMBER_ID

Both fail, because the client would keep a member id that it must drop. Two errors after which clients do the same, here
to find the coordinator again, are only a minor difference (`_REACTIONS`):

>>> compare("NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE")
minor - Heartbeat error_code: COORDINATOR_NOT_AVAILABLE instead of NOT_COORDINATOR

So is a field that no client acts on, such as the text of an error (`_DESCRIPTIVE`).
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from enum import StrEnum
from typing import Any, Final

import attrs

from tautolog.testing.conformance.compare.requests import (
    ERROR_FIELDS,
    FAILURE,
    IDLE_CONSUMER,
    Request,
    Values,
    errors_of,
    find,
    partitions_of,
)
from tautolog.testing.conformance.compare.sides.normal import identity
from tautolog.testing.conformance.compare.sides.symbols import UNSEEN


class Kind(StrEnum):
    """All but `MINOR` fail a run."""

    NO_RESPONSE = "no-response"
    WRONG_DATA = "wrong-data"
    REFUSED = "refused"
    ACCEPTED = "accepted"
    OTHER_ERROR = "other-error"
    MINOR = "minor"


_REACTIONS: Final = {
    error: reaction
    for reaction, errors in {
        "refresh the metadata and retry": "UNKNOWN_TOPIC_OR_PARTITION UNKNOWN_TOPIC_ID INCONSISTENT_TOPIC_ID "
        "LEADER_NOT_AVAILABLE NOT_LEADER_OR_FOLLOWER FENCED_LEADER_EPOCH REPLICA_NOT_AVAILABLE KAFKA_STORAGE_ERROR",
        "retry": "CORRUPT_MESSAGE REQUEST_TIMED_OUT NOT_ENOUGH_REPLICAS NOT_ENOUGH_REPLICAS_AFTER_APPEND "
        "UNKNOWN_LEADER_EPOCH OFFSET_NOT_AVAILABLE COORDINATOR_LOAD_IN_PROGRESS CONCURRENT_TRANSACTIONS "
        "UNSTABLE_OFFSET_COMMIT NETWORK_EXCEPTION NOT_CONTROLLER THROTTLING_QUOTA_EXCEEDED",
        "find the coordinator again": "COORDINATOR_NOT_AVAILABLE NOT_COORDINATOR",
        "begin a new session": "FETCH_SESSION_ID_NOT_FOUND INVALID_FETCH_SESSION_EPOCH FETCH_SESSION_TOPIC_ID_ERROR "
        "SHARE_SESSION_NOT_FOUND INVALID_SHARE_SESSION_EPOCH",
        "reset the position": "OFFSET_OUT_OF_RANGE",
        "split the batch": "MESSAGE_TOO_LARGE",
        "take the write as done": "DUPLICATE_SEQUENCE_NUMBER",
        "begin new sequence numbers": "OUT_OF_ORDER_SEQUENCE_NUMBER UNKNOWN_PRODUCER_ID",
        "abort the transaction": "TRANSACTION_ABORTABLE",
        "abort, or stop as a fenced producer": "INVALID_PRODUCER_EPOCH",
        "stop as a fenced producer": "PRODUCER_FENCED",
        "join again": "REBALANCE_IN_PROGRESS",
        "give up the partitions, and join again": "ILLEGAL_GENERATION FENCED_MEMBER_EPOCH",
        "join as a new member": "UNKNOWN_MEMBER_ID",
        "join with the given id": "MEMBER_ID_REQUIRED",
        "retry with the next epoch": "STALE_MEMBER_EPOCH",
        "stop as a fenced member": "FENCED_INSTANCE_ID UNRELEASED_INSTANCE_ID",
        "take the change as done": "TOPIC_ALREADY_EXISTS ELECTION_NOT_NEEDED",
        "take the group as gone": "GROUP_ID_NOT_FOUND",
        "use another version": "UNSUPPORTED_VERSION",
    }.items()
    for error in errors.split()
}
"""What clients do after an error. They report each other error to the application."""
_DESCRIPTIVE: Final = re.compile(
    r"message|documentation|authorized_operations|synonyms|read_only|config_type|other_configs|eligible|last_known"
    r"|heartbeat_interval|lock_timeout|\.batch$|\.codec$|client_host|rack_id|member_type|assignor_name|record_errors"
    r"|start_time|last_timestamp|zk_migration|is_cordoned|partition_size|current_leader|unknown_state_filters"
    r"|allow_replication_factor_change"
)
"""No client acts on these fields, or it can do without them."""
_STATE: Final = re.compile(
    r"(epoch|generation_id|_id|leader|base_offset|low_watermark|\.offset|protocol_name|members|partitions|topics)$"
    r"|assignment|acquired_records"
)
"""If a change returns another value here, the two sides are no longer in the same state."""
_EMPTY: Final[tuple[object, ...]] = (None, "", [])
EARLY: Final = "responds while the reference waits"


@attrs.frozen
class FieldDifference:
    """`path` leads to a field, and `how` says what is wrong there, without the values of this example."""

    kind: Kind
    request: Request
    path: str
    how: str
    expected: Any = None
    actual: Any = None
    expected_entry: Values = attrs.field(factory=dict)
    """The structure that has the field."""
    actual_entry: Values = attrs.field(factory=dict)
    is_corruption: bool = False
    """Whether it shows a record that nobody has written, a damaged batch, or a skipped or repeated offset."""

    @property
    def name(self) -> str:
        """It is the same wherever this difference shows."""
        return f"{self.request.title} {self.path}".rstrip() + f": {self.how}"

    @property
    def parts_states(self) -> bool:
        """Whether later responses would differ only because of this one."""
        request = self.request
        if self.how == EARLY:
            return request.is_change
        if (self.path, self.expected, self.actual) == ("error_code", "NONE", "UNKNOWN_SERVER_ERROR"):
            return request.is_change  # any part of the request may have taken effect
        if self.path.endswith("acknowledge_error_code"):
            ours, theirs = (entry["acquired_records"] for entry in (self.expected_entry, self.actual_entry))
            if ours != theirs:  # the other fields of a partition are not compared after an error
                return True
        if request.purpose == "barrier" and request.api not in {"metadata", "list_offsets"}:
            return False
        if self.kind == Kind.MINOR or not (request.is_change or request.purpose == "barrier"):
            return False
        if self.kind == Kind.WRONG_DATA:
            if request.api == "share_group_heartbeat" and self.path.startswith("assignment"):
                return False  # a member may fetch from any partition, and never confirms its assignment
            if request.api in {"share_fetch", "share_acknowledge"} and self.path == "responses.partitions":
                one_sided = set(map(identity, self.expected)) ^ set(map(identity, self.actual))
                entries = [entry for entry in self.expected + self.actual if identity(entry) in one_sided]
                return any(entry.get("acquired_records") for entry in entries)
            is_about_log = request.purpose == "barrier" and self.path.endswith("epoch")
            return not is_about_log and ".records" not in self.path and _STATE.search(self.path) is not None
        return self.kind != Kind.OTHER_ERROR


def differences(request: Request, expected: Values | None, actual: Values) -> list[FieldDifference]:
    """All differences between two responses to a request. `expected` is None if the reference waits."""
    if expected == actual:
        return []
    if FAILURE in actual:
        return [FieldDifference(Kind.NO_RESPONSE, request, "", actual[FAILURE], expected, actual)]
    if _has_skipped_its_wait(request, expected, actual):
        return [FieldDifference(Kind.WRONG_DATA, request, "", f"{EARLY} in a fetch session", expected, actual)]
    if expected is None:
        errors = ", ".join(sorted(errors_of(actual)))
        if errors:
            return [FieldDifference(Kind.REFUSED, request, "", f"{errors} while the reference waits", None, actual)]
        if request.api == "fetch" and _has_uncommitted_records(request, actual):
            return [FieldDifference(Kind.WRONG_DATA, request, "", f"{EARLY}, with uncommitted records", None, actual)]
        return [
            FieldDifference(Kind.MINOR if request.api == "fetch" else Kind.WRONG_DATA, request, "", EARLY, None, actual)
        ]
    if FAILURE in expected:
        kind = Kind.MINOR if errors_of(actual) else Kind.ACCEPTED
        return [
            FieldDifference(kind, request, "", f"goes on where the reference {expected[FAILURE]}", expected, actual)
        ]
    return list(_of_entries(request, "", expected, actual, has_failed=False))


def _has_skipped_its_wait(request: Request, expected: Values | None, actual: Values) -> bool:
    """An idle consumer then fetches in a busy loop. The empty response may arrive after the next write."""
    if request.client != IDLE_CONSUMER or not request.values["max_wait_ms"]:
        return False
    must_wait = expected is None or any(find(expected, "records"))
    return must_wait and not errors_of(actual) and not any(find(actual, "records"))


def _has_uncommitted_records(request: Request, response: Values) -> bool:
    """A fetch may end before it has `min_bytes`, but a `read_committed` one must stay below the last stable offset."""
    partitions = [entry for _, _, entry in partitions_of(response) if type(entry["records"]) is list]
    return bool(request.values["isolation_level"]) and any(
        record["offset"] >= entry["last_stable_offset"] >= 0 for entry in partitions for record in entry["records"]
    )


def _of_entries(
    request: Request, path: str, expected: Values, actual: Values, *, has_failed: bool
) -> Iterator[FieldDifference]:
    """`has_failed` says that both sides have the same error here. Clients then ignore the other fields."""
    for field in ERROR_FIELDS:
        ours, theirs = expected.get(field, "NONE"), actual.get(field, "NONE")
        if ours != theirs:
            kind = _kind_of_errors(request, errors_of(expected), errors_of(actual), ours, theirs)
            how = f"{theirs} instead of {ours}"
            yield FieldDifference(kind, request, f"{path}{field}", how, ours, theirs, expected, actual)
            return
        has_failed |= field != "acknowledge_error_code" and ours not in {"NONE", "MEMBER_ID_REQUIRED"}
    for field, ours in expected.items():
        theirs = actual.get(field)
        if ours == theirs:
            continue
        inner = f"{path}{field}"
        if type(ours) is type(theirs) is dict:
            yield from _of_entries(request, f"{inner}.", ours, theirs, has_failed=has_failed)
            continue
        if type(ours) is list and ours and theirs is None:
            theirs = []
        elif type(theirs) is list and theirs and ours is None:
            ours = []  # noqa: PLW2901  # null and empty mean the same
        is_minor = (
            has_failed or _DESCRIPTIVE.search(inner) or (ours in _EMPTY and theirs in _EMPTY and not _is_stored(inner))
        )
        is_unusable = ours == UNSEEN and request.values.get("validate_only")  # the id of a topic that does not exist
        kind = Kind.MINOR if is_minor or is_unusable else Kind.WRONG_DATA
        if type(ours) is type(theirs) is list:
            if how := _how_lists_differ(field, ours, theirs):
                yield FieldDifference(kind, request, inner, how, ours, theirs, expected, actual)
            for our_item, their_item in _pairs(ours, theirs):
                yield from _of_entries(request, f"{inner}.", our_item, their_item, has_failed=has_failed)
        else:
            yield FieldDifference(kind, request, inner, _how(field, ours, theirs), ours, theirs, expected, actual)


def _is_stored(path: str) -> bool:
    """Null and empty are different contents of a record. Some clients cannot read null as the metadata of an offset."""
    return path.endswith(("records.key", "records.value", "partitions.metadata"))


def _kind_of_errors(request: Request, expected: set[str], actual: set[str], ours: str, theirs: str) -> Kind:
    """One side may have an error for the whole request where the other has it for each item."""
    if not actual:
        return Kind.ACCEPTED
    if not expected:
        return Kind.REFUSED
    if "NONE" not in {ours, theirs}:
        expected, actual = {ours}, {theirs}
    return (
        Kind.MINOR if reactions_to(expected) == reactions_to(actual) or len(request.unusual) > 1 else Kind.OTHER_ERROR
    )


def reactions_to(errors: Iterable[str]) -> set[str | None]:
    """What clients do after these errors. None means that they report one to the application."""
    return {_REACTIONS.get(error) for error in errors}


def _how_lists_differ(field: str, expected: list[Any], actual: list[Any]) -> str:
    ours, theirs = list(map(identity, expected)), list(map(identity, actual))
    if ours == theirs or _is_one_structure(expected, actual):
        return ""
    missing, extra = Counter(ours) - Counter(theirs), Counter(theirs) - Counter(ours)
    if missing:
        return "has other items" if extra else "lacks items"
    if extra:
        return "repeats items" if set(ours) == set(theirs) else "has more items"
    return "has another order" if field == "records" else ""


def _is_one_structure(expected: list[Any], actual: list[Any]) -> bool:
    """Two single items belong together, whatever their names are. Their fields then say more than the list."""
    return len(expected) == len(actual) == 1 and type(expected[0]) is dict and "batch" not in expected[0]


def _pairs(expected: list[Any], actual: list[Any]) -> Iterator[tuple[Values, Values]]:
    if _is_one_structure(expected, actual):
        yield expected[0], actual[0]
        return
    ours, theirs = _by_identity(expected), _by_identity(actual)
    for name, items in ours.items():
        if len(items) == len(theirs.get(name, ())) and items != theirs[name]:
            yield from zip(sorted(items, key=str), sorted(theirs[name], key=str), strict=True)


def _by_identity(items: list[Any]) -> dict[str, list[Values]]:
    grouped: dict[str, list[Values]] = {}
    for item in items:
        if type(item) is dict:
            grouped.setdefault(identity(item), []).append(item)
    return grouped


def _how(field: str, expected: Any, actual: Any) -> str:
    if type(expected) is int and type(actual) in {int, float} and -1 not in {expected, actual}:
        return "is too high" if actual > expected else "is too low"
    ours, theirs = _word(field, expected), _word(field, actual)
    return "has another value" if ours == theirs else f"{theirs} instead of {ours}"


def _word(field: str, value: Any) -> str:
    if value is None:
        return "null"
    if type(value) is bool:
        return str(value).lower()
    if value in _EMPTY:
        return "empty"
    if value == -1 or (field.endswith(("state", "source")) and str(value).isalpha()):
        return str(value)
    return "a value"
