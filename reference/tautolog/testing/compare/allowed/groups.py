"""The allowed differences of groups and their offsets."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import takewhile
from typing import Any, Final

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.differences import EARLY, Kind
from tautolog.testing.compare.requests import Values, errors_of, find, partitions_of, role_of, topic_of
from tautolog.testing.compare.script import ScriptedExchange, outcome_of
from tautolog.testing.compare.sides.client import SILENT

_JOINS: Final = ("join_group", "consumer_group_heartbeat", "share_group_heartbeat")


@allow(Status.LEGAL)
def _assignment_during_a_rebalance(case: Case) -> bool:
    """The description of a group that is not stable may leave out the old assignments."""
    if not case.is_at("describe_groups", "member_assignment", "empty instead of a value"):
        return False
    entry = case.difference.actual_entry
    groups = [group for group in case.actual["groups"] if any(member is entry for member in group["members"])]
    return all(group["group_state"] != "Stable" for group in groups)


@allow(Status.LEGAL)
def _repeated_assignment(case: Case) -> bool:
    """A heartbeat may repeat an assignment that has not changed."""
    difference = case.difference
    if not case.request.api.endswith("group_heartbeat") or difference.path != "assignment":
        return False
    before = [
        exchange.expected["assignment"]
        for exchange in case.earlier(case.request.api)
        if exchange.request.client == case.request.client
        and exchange.expected is not case.expected
        and (exchange.expected or {}).get("assignment")
        and exchange.expected is not None
    ]
    is_joining = case.request.values["member_epoch"] == 0
    return not is_joining and before[-1:] == [difference.expected or difference.actual]


@allow(Status.LEGAL, ends_example=True)
def _next_leader(case: Case) -> bool:
    """When the leader of a classic group is gone, any member may follow it."""
    if case.request.api != "join_group" or not all(side.get("leader") for side in (case.expected, case.actual)):
        return False
    leaders = [
        exchange.expected["leader"]
        for exchange in case.earlier("join_group")
        if exchange.expected
        and outcome_of(exchange.expected) == "ok"
        and exchange.request.values["group_id"] == case.request.values["group_id"]
        and exchange.expected["generation_id"] < case.expected["generation_id"]
    ]
    is_other = case.actual["leader"] != case.expected["leader"] and "#" in case.actual["leader"]
    return is_other and bool(leaders) and leaders[-1] not in {case.expected["leader"], case.actual["leader"]}


@allow(Status.LEGAL, ends_example=True)
def _choice_of_the_assignor(case: Case) -> bool:
    """Only the assignor `range` defines which of several members gets a partition, by the ids that they have chosen."""
    difference = case.difference
    is_about_assignment = "assignment" in difference.path or difference.path.endswith(("member_epoch", "group_state"))
    if difference.kind != Kind.WRONG_DATA or not is_about_assignment:
        return False
    joins = [
        exchange.request for exchange in case.earlier("consumer_group_heartbeat", "share_group_heartbeat", "join_group")
    ]
    is_share = "share" in case.request.api
    joins = [request for request in joins if (role_of(request.client) == "share") == is_share]
    groups = {request.values["group_id"] for request in joins if request.api != "join_group"}
    joins = [request for request in joins if request.values["group_id"] in groups]
    is_defined = all(
        request.values["member_id"] and request.values.get("server_assignor") == "range"
        for request in joins
        if request.values.get("member_epoch", 0) == 0
    )
    members = {(request.client, request.values["member_id"]) for request in joins}
    instances = {
        (request.client, request.values["member_id"], request.values.get("instance_id"))
        for request in joins
        if request.values.get("member_epoch") == 0 or request.values.get("instance_id")
    }
    has_changed_its_id = len(instances) > len({instance[:2] for instance in instances})
    return len(members) > 1 and (has_changed_its_id or not is_defined)


@allow(Status.LEGAL, ends_example=True)
def _tie_of_protocols(case: Case) -> bool:
    """If several protocols have the most votes, any of them may win."""
    if not case.is_at("join_group", "protocol_name") and not case.is_at("join_group", "members.metadata"):
        return False
    names = {case.expected.get("protocol_name"), case.actual.get("protocol_name")}
    wishes = {
        exchange.expected["member_id"]: [protocol["name"] for protocol in exchange.request.values["protocols"]]
        for exchange in case.earlier("join_group")
        if exchange.expected and exchange.expected.get("generation_id") == case.expected["generation_id"]
    }
    votes = Counter(next((name for name in wish if name in names), None) for wish in wishes.values())
    is_known_to_all = all(names <= set(wish) for wish in wishes.values())
    return len(names) == 2 and is_known_to_all and len({votes[name] for name in names}) == 1


@allow(Status.LEGAL, ends_example=True)
def _unused_group_is_removed(case: Case) -> bool:
    """A broker may remove a group at any moment at which it has neither members nor offsets."""
    difference = case.difference
    if not any(word in case.request.api for word in ("group", "offset_commit", "offset_delete")):
        return False
    if case.is_at("list_groups", "groups", "lacks items"):
        missing = {group["group_id"] for group in difference.expected} - set(find(difference.actual, "group_id"))
        return all(_unused_moments(case, group)[-1:] == [True] for group in missing)
    group = difference.expected_entry.get("group_id") or case.request.values.get("group_id")
    moments = _unused_moments(case, group) if group else []
    if moments[-1:] == [True]:
        entry = difference.actual_entry
        is_gone = entry.get("error_code") == "GROUP_ID_NOT_FOUND" or entry.get("group_state") == "Dead"
        if is_gone or (difference.expected, difference.actual) == ("UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION"):
            return True
    if case.request.api == "join_group" and errors_of(case.actual) == {"UNKNOWN_MEMBER_ID"}:
        # A member that has only got its id does not keep the group alive.
        member_id = case.request.values["member_id"]
        joins = [other for other in case.history[:-1] if (other.expected or {}).get("member_id") == member_id]
        outcomes = [outcome_of(other.expected) for other in joins if other.request is not case.request]
        is_pending = outcomes[:1] == ["MEMBER_ID_REQUIRED"] and "ok" not in outcomes
        return is_pending and any(_unused_moments(case, group, since=joins[0]))
    has_restarted = difference.how == "is too low" and difference.path in {"generation_id", "member_epoch"}
    is_forgotten = difference.path.endswith("protocol_type") and difference.how == "empty instead of a value"
    return (has_restarted or is_forgotten) and any(_unused_moments(case, group, after_members=True))


@allow(Status.BEHAVIOUR, ends_example=True)
def _commit_of_a_foreign_partition(case: Case) -> bool:
    """Apache Kafka lets a member of a consumer group commit, with its current epoch, for a partition of another one."""
    values = case.request.values
    if not case.request.api.endswith("offset_commit") or not case.difference.path.endswith("error_code"):
        return False
    if case.difference.expected not in {"UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION"}:
        return False
    is_consumer_group = any(
        exchange.request.values["group_id"] == values["group_id"] and outcome_of(exchange.expected) == "ok"
        for exchange in case.earlier("consumer_group_heartbeat")
    )
    epochs = [
        next(find(exchange.expected, "member_epoch", "generation_id"))
        for exchange in case.earlier("consumer_group_heartbeat", "join_group")
        if outcome_of(exchange.expected) == "ok" and (exchange.expected or {})["member_id"] == values.get("member_id")
    ]
    is_current = epochs[-1:] == [values.get("generation_id_or_member_epoch")] and epochs[-1] > 0
    return is_consumer_group and is_current and case.difference.actual in {"NONE", "OFFSET_METADATA_TOO_LARGE"}


@allow(Status.BEHAVIOUR, ends_example=True)
def _group_of_a_refused_commit(case: Case) -> bool:
    """In Apache Kafka, a group's first commit can create the group although it is refused."""
    phantoms = set()
    for exchange in case.history[:-1]:
        request = exchange.request
        errors = set(find(exchange.expected, "error_code"))
        is_too_large = request.api == "offset_commit" and "OFFSET_METADATA_TOO_LARGE" in errors
        if (is_too_large or request.api == "txn_offset_commit") and "NONE" not in errors:
            phantoms.add(request.values["group_id"])
    difference = case.difference
    if case.is_at("list_groups", "groups", "has more items"):
        extra = [group for group in difference.actual if group not in difference.expected]
        return all(group["group_id"] in phantoms and not group["protocol_type"] for group in extra)
    ours = difference.expected_entry
    if (ours.get("group_id") or case.request.values.get("group_id")) not in phantoms:
        return False
    if case.request.api in {"share_group_heartbeat", "alter_share_group_offsets"}:
        return bool(difference.actual == "GROUP_ID_NOT_FOUND")  # the id belongs to a group of another type
    if case.request.api.endswith("offset_commit"):
        return difference.expected in ("GROUP_ID_NOT_FOUND", "ILLEGAL_GENERATION") and (
            difference.actual == "UNKNOWN_MEMBER_ID"
        )
    return ours.get("error_code") == "GROUP_ID_NOT_FOUND" or ours.get("group_state") == "Dead"


@allow(Status.BEHAVIOUR, ends_example=True)
def _replaced_request_of_a_member(case: Case) -> bool:
    """Apache Kafka never responds to a waiting JoinGroup or SyncGroup after its member has left or sent another."""
    if case.request.api not in {"join_group", "sync_group"} or case.difference.how != SILENT:
        return False
    last = case.history[-1].request
    is_replaced = last.api == case.request.api and last.values["member_id"] == case.request.values["member_id"]
    return last is not case.request and bool(errors_of(case.expected)) and (last.api == "leave_group" or is_replaced)


@allow(Status.BEHAVIOUR, ends_example=True)
def _vote_for_the_same_assignor(case: Case) -> bool:
    """In Apache Kafka, a member's new wish for an assignor raises the group epoch only if the assignor changes."""
    difference = case.difference
    if "consumer_group" not in case.request.api or difference.how != "is too low" or "epoch" not in difference.path:
        return False
    wishes: dict[str, str | None] = {}
    changes = 0
    for exchange in case.earlier("consumer_group_heartbeat"):
        values, response = exchange.request.values, exchange.expected or {}
        if outcome_of(response) != "ok":
            continue
        member_id, wish = response["member_id"], values["server_assignor"]
        if values["member_epoch"] == -1:
            wishes.pop(member_id, None)
        if values["member_epoch"] < 0 or (values["member_epoch"] > 0 and not wish):
            continue
        if member_id in wishes or not values["subscribed_topic_names"]:  # otherwise its topics raise the epoch
            changes += wishes.get(member_id) != wish
        wishes[member_id] = wish
    return bool(difference.expected - difference.actual <= changes)


@allow(Status.BEHAVIOUR, ends_example=True)
def _members_that_leave_together(case: Case) -> bool:
    """Apache Kafka raises the epoch of a consumer group once for a LeaveGroup, and Tautolog for each of its members."""
    difference = case.difference
    if "consumer_group" not in case.request.api or difference.how != "is too low" or "epoch" not in difference.path:
        return False
    counts = [
        sum(not errors_of(member) for member in (exchange.expected or {}).get("members", ()))
        for exchange in case.earlier("leave_group")
    ]
    return bool(difference.expected - difference.actual == sum(count - 1 for count in counts if count))


@allow(Status.BEHAVIOUR, ends_example=True)
def _other_protocols_in_a_consumer_group(case: Case) -> bool:
    """In a consumer group, Apache Kafka refuses a classic member that joins again with only other protocols."""
    if not case.is_at("join_group", "error_code", "INCONSISTENT_GROUP_PROTOCOL instead of NONE"):
        return False
    values = case.request.values
    own = [
        {protocol["name"] for protocol in join["protocols"]}
        for join, joined in _completed_joins(case)
        if joined["member_id"] == case.expected["member_id"]
        or (values.get("group_instance_id") and join.get("group_instance_id") == values["group_instance_id"])
    ]
    return bool(_heartbeats(case)) and own[-1].isdisjoint(own[-2])


@allow(Status.BEHAVIOUR, ends_example=True)
def _old_epoch_of_a_returning_member(case: Case) -> bool:
    """After a static member of a consumer group has returned, Apache Kafka accepts its commits with any older epoch."""
    if not case.request.api.endswith("offset_commit") or case.difference.actual != "NONE":
        return False
    values, beats = case.request.values, _heartbeats(case)
    away = {beat["instance_id"] for beat, _ in beats if beat["member_epoch"] == -2}
    own = [(beat, response) for beat, response in beats if response["member_id"] == values["member_id"]]
    has_returned = any(beat["member_epoch"] == 0 and beat["instance_id"] in away for beat, _ in own)
    is_older = 0 <= values["generation_id_or_member_epoch"] < own[-1][1]["member_epoch"]
    return has_returned and is_older and case.difference.expected in ("STALE_MEMBER_EPOCH", "ILLEGAL_GENERATION")


def _heartbeats(case: Case) -> list[tuple[Values, Values]]:
    """The request and the response of each ConsumerGroupHeartbeat that has succeeded in the request's group."""
    return [
        (exchange.request.values, exchange.expected)
        for exchange in case.earlier("consumer_group_heartbeat")
        if exchange.expected and outcome_of(exchange.expected) == "ok"
        if exchange.request.values["group_id"] == case.request.values["group_id"]
    ]


@allow(Status.BEHAVIOUR, ends_example=True)
def _generation_after_a_downgrade(case: Case) -> bool:
    """If a classic member replaces the last static one of the new protocol, Apache Kafka gives it the generation 0."""
    values = case.request.values
    instance_ids = {beat["instance_id"] for beat, _ in _heartbeats(case)}
    is_zero = case.is_at("join_group", "generation_id") and case.difference.actual == 0
    return is_zero and not values["member_id"] and values["group_instance_id"] in instance_ids - {None}


@allow(Status.BEHAVIOUR, ends_example=True)
def _subscription_of_a_returning_member(case: Case) -> bool:
    """Until the next rebalance, OffsetDelete of Apache Kafka goes by the old topics of a static member that returns."""
    errors = {case.difference.expected, case.difference.actual}
    if not case.is_at("offset_delete", "partitions.error_code") or errors != {"NONE", "GROUP_SUBSCRIBED_TO_TOPIC"}:
        return False
    joins = _completed_joins(case)
    first: dict[str, Values] = {}  # of each member in this generation
    has_returned = False
    for join, joined in joins:
        if joined["generation_id"] == joins[-1][1]["generation_id"]:
            member = join.get("group_instance_id") or joined["member_id"]
            has_returned |= member in first and not join["member_id"]
            first.setdefault(member, join)
    was_subscribed = case.place[0] in find(list(find(list(first.values()), "topics")), "name")
    return has_returned and was_subscribed == (case.difference.actual != "NONE")


def _completed_joins(case: Case) -> list[tuple[Values, Values]]:
    """The request and the response of each JoinGroup that has succeeded so far in the request's group."""
    return [
        (exchange.request.values, exchange.expected)
        for exchange in case.earlier("join_group")
        if exchange.expected and outcome_of(exchange.expected) == "ok"
        if exchange.request.values["group_id"] == case.request.values["group_id"]
        if exchange.ends_after is not None and exchange.ends_after < len(case.history)
    ]


@allow(Status.BEHAVIOUR)
def _stale_member_before_a_stale_producer(case: Case) -> bool:
    """If both the member and the producer of a TxnOffsetCommit are stale, Apache Kafka 3 can name the member."""
    if not case.is_at("txn_offset_commit", "error_code") or case.difference.expected != "INVALID_PRODUCER_EPOCH":
        return False
    values = case.request.values
    joins = _completed_joins(case)
    owners = {join.get("group_instance_id") or joined["member_id"]: joined["member_id"] for join, joined in joins}
    departures = [other.request.values for other in case.earlier("leave_group") if outcome_of(other.expected) == "ok"]
    is_current = (
        values["member_id"] in set(owners.values()) - set(find(departures, "member_id"))
        and values["generation_id_or_member_epoch"] == joins[-1][1]["generation_id"]
    )
    errors = ("FENCED_INSTANCE_ID", "UNKNOWN_MEMBER_ID", "ILLEGAL_GENERATION")
    is_member = (
        bool(values["member_id"] or values.get("group_instance_id")) or values["generation_id_or_member_epoch"] >= 0
    )
    return is_member and not is_current and case.difference.actual in errors


@allow(Status.LEGAL)
def _member_before_its_expression(case: Case) -> bool:
    """A broker may check a member and its group before it refuses the member's invalid regular expression."""
    errors = ("GROUP_ID_NOT_FOUND", "UNKNOWN_MEMBER_ID", "FENCED_MEMBER_EPOCH", "NOT_COORDINATOR")
    hows = [
        f"{error} instead of INVALID_REGULAR_EXPRESSION"
        for error in (*errors, "FENCED_INSTANCE_ID", "UNRELEASED_INSTANCE_ID")
    ]
    return case.is_at("consumer_group_heartbeat", "error_code", *hows)


@allow(Status.LEGAL)
def _unknown_topic_at_another_broker(case: Case) -> bool:
    """If a request for an unknown partition misses the coordinator, a broker may name either fault."""
    is_unknown = case.difference.actual in ("UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID")
    if case.request.route != "wrong" or case.difference.expected != "NOT_COORDINATOR" or not is_unknown:
        return False
    barriers = [other.expected for other in case.earlier("metadata") if other.request.purpose == "barrier"]
    known = {place[:2] for latest in barriers[-1:] for place in partitions_of(latest or {})}
    return case.place not in known or case.difference.actual == "UNKNOWN_TOPIC_ID"


@allow(Status.BEHAVIOUR)
def _first_offset_fetch_at_another_broker(case: Case) -> bool:
    """Apache Kafka 3 returns no partitions if OffsetFetch 1, which has no error of its own, misses the coordinator."""
    is_empty = case.is_at("offset_fetch", "topics", "lacks items") and not case.difference.actual
    return is_empty and case.request.version == 1 and errors_of(case.expected) == {"NOT_COORDINATOR"}


@allow(Status.BUG, ends_example=True)
def _static_member_repeats_its_join(case: Case) -> bool:
    """A static member of a consumer group that repeats its join gets UNRELEASED_INSTANCE_ID for its own instance id."""
    if not case.is_at("consumer_group_heartbeat", "error_code", "UNRELEASED_INSTANCE_ID instead of NONE"):
        return False
    fields = ("group_id", "member_id", "instance_id")
    return any(
        all(exchange.request.values[field] == case.request.values[field] for field in fields)
        for exchange in case.earlier("consumer_group_heartbeat")[:-1]
        if outcome_of(exchange.expected) == "ok"
    )


def _unused_moments(
    case: Case, group: Any, *, since: ScriptedExchange | None = None, after_members: bool = False
) -> list[bool]:
    """After each earlier exchange: whether the group had neither members nor offsets.

    The list begins at the exchange `since`, or `after_members` when the first member has joined.
    """
    members: dict[str, str | None] = {}  # the instance id of each member id
    offsets: set[tuple[str, int]] = set()
    pending: dict[str, set[tuple[str, int]]] = {}  # by transactional id
    moments = []
    has_begun = since is None and not after_members
    for exchange in takewhile(lambda other: other.request is not case.request, case.history):
        api, values, response = exchange.request.api, exchange.request.values, exchange.expected or {}
        is_ok = outcome_of(exchange.expected) in {"ok", "waits"}
        done = {(topic, index) for topic, index, result in _results(api, response) if not errors_of(result)}
        if api == "delete_topics":
            deleted = {topic_of(topic) for topic in response.get("responses", ()) if not errors_of(topic)}
            for places in (offsets, *pending.values()):
                places.difference_update([place for place in places if place[0] in deleted])
        elif api == "delete_groups":
            if {"group_id": group, "error_code": "NONE"} in response.get("results", ()):
                offsets.clear()
                pending.clear()
        elif api in {"end_txn", "init_producer_id"} and is_ok:
            ended = pending.pop(values["transactional_id"], set())
            offsets |= ended if values.get("committed") else set()
        elif values.get("group_id") != group:
            pass
        elif api == "offset_commit":
            offsets |= done
        elif api == "txn_offset_commit":
            pending.setdefault(values["transactional_id"], set()).update(done)
        elif api == "offset_delete":
            offsets -= done
        elif api == "leave_group":
            for left in response.get("members", [values] if is_ok else []):
                if not errors_of(left):
                    members.pop(left["member_id"], None)
                    instance_id = left.get("group_instance_id") or ""
                    members = {member: instance for member, instance in members.items() if instance != instance_id}
        elif api in _JOINS and is_ok and values.get("member_epoch") == -1 and api != "share_group_heartbeat":
            members.pop(values["member_id"], None)
        elif api in _JOINS and is_ok:
            instance_id = values.get("group_instance_id") or values.get("instance_id")
            members = {member: instance for member, instance in members.items() if instance != (instance_id or "")}
            members[response.get("member_id") or values["member_id"]] = instance_id
        has_begun |= exchange is since or (after_members and bool(members))
        if has_begun:
            moments.append(not (members or offsets or any(pending.values())))
    return moments


def _results(api: str, response: Values) -> Iterator[tuple[str, int, Any]]:
    return partitions_of(response if "offset_" in api else {})


@allow(Status.LEGAL, ends_example=True)
def _tie_after_a_static_member_returns(case: Case) -> bool:
    """A static member that returns causes a rebalance if the protocol changes, and a tie of the votes may change it."""
    values = case.request.values
    if not case.is_at("join_group", "", SILENT, EARLY) or values["member_id"] or not values.get("group_instance_id"):
        return False
    wishes = {
        other.request.values.get("group_instance_id") or other.request.client: list(find(protocols, "name"))
        for other in case.earlier("join_group")
        if other.request.values["group_id"] == values["group_id"]
        if other.request is case.request or outcome_of(other.expected) in {"ok", "waits"}
        if (protocols := other.request.values["protocols"])
    }
    common = set.intersection(*map(set, wishes.values()))
    votes = sorted(Counter(next((name for name in wish if name in common), "") for wish in wishes.values()).values())
    return len(votes) > 1 and votes[-1] == votes[-2]


@allow(Status.BEHAVIOUR, ends_example=True)
def _commit_for_an_unknown_group(case: Case) -> bool:
    """If a member commits for a group that does not exist, Apache Kafka 3 refuses that with other errors."""
    if case.is_at("offset_commit", "error_code", "ILLEGAL_GENERATION instead of GROUP_ID_NOT_FOUND"):
        return True
    is_refused = case.is_at("txn_offset_commit", "error_code", "UNKNOWN_MEMBER_ID instead of ILLEGAL_GENERATION")
    return is_refused and _unused_moments(case, case.request.values["group_id"])[-1]
