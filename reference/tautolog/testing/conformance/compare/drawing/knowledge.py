"""What the clients of an example have learned from the reference. It only aims their requests, and checks nothing."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

import attrs

from tautolog.testing.conformance.compare.requests import (
    Request,
    Values,
    errors_of,
    find,
    partitions_of,
    role_of,
    topic_of,
)

JOINS: Final = {"classic": "join_group", "consumer": "consumer_group_heartbeat", "share": "share_group_heartbeat"}
"""The API with which each kind of member joins its group."""
JANITOR: Final = "admin-of-members"
"""It removes the members for which a rebalance would wait until their sessions end."""
_FENCED: Final = frozenset(["INVALID_PRODUCER_EPOCH", "INVALID_PRODUCER_ID_MAPPING", "PRODUCER_FENCED"])
_REMOVED: Final = frozenset(["UNKNOWN_MEMBER_ID", "FENCED_INSTANCE_ID", "FENCED_MEMBER_EPOCH", "GROUP_ID_NOT_FOUND"])


@attrs.define
class Log:
    """The offsets of a partition."""

    start: int = 0
    end: int = 0


@attrs.define
class Actor:
    """One client. A producer and a member both have ids and epochs, and each list ends with the current value."""

    ids: list[str] = attrs.field(factory=list)
    epochs: list[int] = attrs.field(factory=list)
    has_left: bool = False
    waiting: Request | None = None
    """The request whose response has not come. It can be a copy of any earlier one."""
    sequences: dict[tuple[str, int], int] = attrs.field(factory=dict)
    added: set[object] = attrs.field(factory=set)
    """The partitions and groups of its open transaction."""
    protocol: str = "range"
    followers: list[str] = attrs.field(factory=list)
    owned: list[list[Values]] = attrs.field(factory=list)
    session_epoch: int = 0
    """That of its next request in a fetch session or a share session."""
    acquired: dict[tuple[str, int], list[tuple[int, int]]] = attrs.field(factory=dict)
    sent: list[Request] = attrs.field(factory=list)
    outcome: str = ""
    """The API and the errors of its last request."""
    due: str | None = None
    """The API that a real client would send next."""

    def note(self, identifier: str | None = None, epoch: int | None = None) -> None:
        """Remember new values, and keep the earlier ones for stale requests."""
        if identifier and self.ids[-1:] != [identifier]:
            self.ids.append(identifier)
        if epoch is not None and self.epochs[-1:] != [epoch]:
            self.epochs.append(epoch)
            self.sequences.clear()


class Knowledge:
    """All names and ids are symbols."""

    def __init__(self) -> None:
        self.actors: defaultdict[str, Actor] = defaultdict(Actor)
        self.partitions: dict[str, int] = {}
        """The number of partitions of each topic that exists."""
        self.topic_ids: defaultdict[str, list[str]] = defaultdict(list)
        self.named: set[str] = set()
        """The topics that a request may have created."""
        self.logs: defaultdict[tuple[str, int], Log] = defaultdict(Log)
        self.focus = ("~a", 0)
        """The partition of the last change."""
        self.last_change = ""
        self.prepared: set[str] = set()
        """The groups and transactional ids whose setup has been sent."""
        self.has_deleted_topics = False

    def members(self, *roles: str) -> list[str]:
        """The clients with these roles that have been in a group."""
        return sorted(name for name, actor in self.actors.items() if role_of(name) in roles and actor.epochs)

    def abandoned_member_ids(self) -> list[str]:
        """The ids in the classic group that no client will use again."""
        abandoned = []
        for name, actor in sorted(self.actors.items()):
            if role_of(name) == "classic":
                is_current = not actor.has_left and (not actor.waiting or actor.waiting.values.get("member_id"))
                abandoned += actor.ids[:-1] if is_current else actor.ids
        removed = set(find([request.values for request in self.actors[JANITOR].sent], "member_id"))
        return [member_id for member_id in abandoned if member_id not in removed]

    def learn(self, request: Request, response: Values) -> None:
        """Take note of a response."""
        actor = self.actors[request.client]
        errors = errors_of(response)
        actor.waiting = None
        if request.purpose == "step":
            actor.outcome = " ".join([request.api, *sorted(errors)])
            if request.is_change:
                self.last_change = actor.outcome
                self.focus = next(((topic, index) for topic, index, _ in partitions_of(request.values)), self.focus)
        if "error_code" not in response and not errors and not any(type(part) is list for part in response.values()):
            return  # acks=0, or a closed connection
        match request.api:
            case "metadata":
                self._topics(response)
            case "delete_topics":
                self._deleted(response)
            case "produce":
                self._produced(actor, request, response)
            case "fetch" | "list_offsets" | "delete_records":
                self._offsets(response)
                if response.get("session_id") is not None and role_of(request.client) == "session":
                    _fetch_session(actor, request, response)
            case "init_producer_id" | "end_txn" if request.purpose == "step":
                _producer(actor, response, errors)
            case "join_group" | "sync_group" | "heartbeat" | "leave_group" if role_of(request.client) != "admin":
                _classic_member(actor, request, response, errors)
            case "consumer_group_heartbeat" | "share_group_heartbeat":
                _member(actor, request, response, errors)
            case "share_fetch" | "share_acknowledge":
                _share_session(actor, request, response)

    def _topics(self, response: Values) -> None:
        for topic in response["topics"]:
            if topic["error_code"] == "NONE":
                self.partitions[topic["name"]] = len(topic["partitions"])
                if topic.get("topic_id") not in {None, *self.topic_ids[topic["name"]]}:
                    self.topic_ids[topic["name"]].append(topic["topic_id"])

    def _deleted(self, response: Values) -> None:
        for topic in response["responses"]:
            if topic["error_code"] == "NONE":
                self.has_deleted_topics = True
                for index in range(self.partitions.pop(topic_of(topic), 0)):
                    self.logs.pop((topic_of(topic), index), None)

    def _produced(self, actor: Actor, request: Request, response: Values) -> None:
        batches = {(topic, index): entry["records"] for topic, index, entry in partitions_of(request.values)}
        for topic, index, entry in partitions_of(response):
            batch = batches.get((topic, index))
            if entry["error_code"] in _FENCED:
                actor.due = "init_producer_id"
            if entry["error_code"] != "NONE" or not batch:
                continue
            records = len(batch["entries"]) * batch["copies"]
            log = self.logs[topic, index]
            if entry["base_offset"] + records > log.end:  # otherwise it was a duplicate
                log.end = entry["base_offset"] + records
                if "base_sequence" in batch:
                    if not batch["transactional"]:  # such a producer bumps its epoch itself (KIP-360)
                        actor.note(epoch=batch["producer_epoch"])
                    actor.sequences[topic, index] = (batch["base_sequence"] + records) % 2**31

    def _offsets(self, response: Values) -> None:
        for topic, index, entry in partitions_of(response):
            if entry["error_code"] == "NONE":
                log = self.logs[topic, index]
                log.start = max(log.start, entry.get("low_watermark", 0))
                log.end = max(log.end, entry.get("high_watermark", 0), entry.get("offset", 0))


def _fetch_session(actor: Actor, request: Request, response: Values) -> None:
    if response["session_id"]:
        actor.note(response["session_id"])
        actor.session_epoch = request.values["session_epoch"] + 1
    elif response["error_code"] != "INVALID_FETCH_SESSION_EPOCH":
        actor.session_epoch = 0


def _producer(actor: Actor, response: Values, errors: set[str]) -> None:
    actor.due = "init_producer_id" if errors & _FENCED else None
    if not errors:
        actor.added.clear()
        if response.get("producer_id", -1) != -1:
            actor.note(response["producer_id"], response["producer_epoch"])


def _classic_member(actor: Actor, request: Request, response: Values, errors: set[str]) -> None:
    if request.unusual and errors - {"MEMBER_ID_REQUIRED", "REBALANCE_IN_PROGRESS"}:
        return  # it goes on with its true id and generation
    actor.due = "join_group" if errors or request.api == "leave_group" else None
    if errors & _REMOVED or request.api == "leave_group":
        actor.has_left = True
    if request.api != "join_group":
        return
    if errors <= {"MEMBER_ID_REQUIRED"}:
        actor.has_left = False
        actor.note(response["member_id"])
    if not errors:
        actor.note(epoch=response["generation_id"])
        actor.protocol = response["protocol_name"]
        actor.followers = list(find(response["members"], "member_id"))
        actor.due = "sync_group"


def _member(actor: Actor, request: Request, response: Values, errors: set[str]) -> None:
    if errors & _REMOVED and request.unusual:
        return  # it goes on with its true id and epoch
    if errors & _REMOVED or (not errors and response["member_epoch"] < 0):
        actor.has_left = True
        actor.due = request.api
    elif not errors:
        actor.has_left = False
        actor.note(response["member_id"] or request.values["member_id"], response["member_epoch"])
        actor.due = request.api if response["assignment"] else None
        if response["assignment"]:
            actor.owned.append(response["assignment"]["topic_partitions"])


def _share_session(actor: Actor, request: Request, response: Values) -> None:
    if response["error_code"] == "SHARE_SESSION_NOT_FOUND":
        actor.session_epoch = 0
    actor.due = None if actor.session_epoch or response["error_code"] == "NONE" else "share_fetch"
    if response["error_code"] != "NONE":
        return
    actor.session_epoch = request.values["share_session_epoch"] + 1
    for topic, index, entry in partitions_of(request.values):
        settled = {batch["last_offset"] for batch in entry["acknowledgement_batches"]}
        actor.acquired[topic, index] = [
            span for span in actor.acquired.get((topic, index), ()) if span[1] not in settled
        ]
    for topic, index, entry in partitions_of(response):
        spans = [(span["first_offset"], span["last_offset"]) for span in entry.get("acquired_records", ())]
        actor.acquired[topic, index] = sorted({*actor.acquired.get((topic, index), ()), *spans})
