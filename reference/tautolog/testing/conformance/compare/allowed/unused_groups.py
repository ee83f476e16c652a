"""The allowed differences in whether a group without members exists."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from tautolog.testing.conformance.compare.allowed.alternatives import BROKER_ITSELF, Replacements, alternative, probe
from tautolog.testing.conformance.compare.allowed.entries import Case, Status, allow, follows_from_any
from tautolog.testing.conformance.compare.allowed.group_history import creation, deletion, differing_groups
from tautolog.testing.conformance.compare.requests import Request, errors_of, find, partitions_of
from tautolog.testing.conformance.compare.script import ScriptedExchange, outcome_of

_OF_GROUPS: Final = r"\w*(Group|Heartbeat|Offset(Commit|Fetch|Delete))"


@allow(Status.LEGAL, _OF_GROUPS, ends_example=True)
def _unused_group_is_removed(case: Case) -> bool:
    """A broker may remove a group, and its pending member ids, whenever it has neither members nor offsets."""
    return _holds_for_a_group(case, _removals)


@allow(Status.BEHAVIOUR, _OF_GROUPS, ends_example=True)
def _group_of_a_refused_commit(case: Case) -> bool:
    """In Apache Kafka, a group's first commit can create the group although it is refused."""
    return _holds_for_a_group(case, _creations)


@allow(Status.BUG, _OF_GROUPS, ends_example=True)
def _refused_join_hides_a_consumer_group(case: Case) -> bool:
    """A JoinGroup with an unknown member id makes a consumer group without members vanish, and hides its offsets."""
    return _holds_for_a_group(case, _losses)


def _holds_for_a_group(case: Case, alternatives: Callable[[Case, str], Iterator[Replacements]]) -> bool:
    return any(follows_from_any(case, alternatives(case, group)) for group in differing_groups(case))


def _removals(case: Case, group: str) -> Iterator[Replacements]:
    """A removal takes effect at the next request for the group, and a later one hides all earlier ones."""
    if _has_acted(case, group):
        return
    naming = [
        index
        for index, exchange in enumerate(case.history)
        if exchange.request is case.request or (exchange.request.is_change and _names(exchange.request, group))
    ]
    for index in _unused_before(case, group, naming[1:]):  # before the first one, there was no group
        exchange = case.history[index]
        yield {index: [deletion(group), exchange.request]}
        if _is_refused_commit(exchange):  # it may have created the group again
            yield {index: [deletion(group), creation(group), exchange.request]}


def _creations(case: Case, group: str) -> Iterator[Replacements]:
    if _has_acted(case, group, "join_group"):
        return
    naming = [index for index, exchange in enumerate(case.history) if _names(exchange.request, group)]
    commits = [index for index in naming if _is_refused_commit(case.history[index])]
    for index in _unused_before(case, group, commits)[:1]:
        yield {index: [creation(group), case.history[index].request]}
        # Reads show the group only after the coordinator's next write, so the earlier ones may have missed it.
        last = len(case.history) - 1
        if not any(index < other < last and _may_write(case.history[other]) for other in naming):
            yield {last: [creation(group), case.history[last].request]}


def _may_write(exchange: ScriptedExchange) -> bool:
    """A commit for unknown partitions alone is refused before it reaches the coordinator."""
    is_unknown = set(find(exchange.expected, "error_code")) == {"UNKNOWN_TOPIC_OR_PARTITION"}
    return exchange.request.is_change and not is_unknown


def _unused_before(case: Case, group: str, indexes: list[int]) -> list[int]:
    """Those of these exchanges before which the group had neither members nor offsets, the last one first."""
    if not indexes:
        return []
    commits = [commit.request.values for commit in case.earlier("txn_offset_commit")]
    places = {place[:2] for commit in commits for place in partitions_of(commit)}
    topics = [{"name": topic, "partition_indexes": [index]} for topic, index in sorted(places)]
    probes = [
        probe("list_groups", 5, states_filter=["Empty"], types_filter=["classic", "consumer"]),
        probe("list_groups", 5),
        probe("offset_fetch", 7, group_id=group, topics=None),
        probe("offset_fetch", 7, group_id=group, topics=topics, require_stable=True),  # for open transactions
    ]
    replacements = {index: [*probes, case.history[index].request] for index in indexes}
    exchanges = alternative(case.offer, case.history, replacements).exchanges
    unused = []
    for index in reversed(indexes):
        empty, existing, offsets, pending, _ = (exchange.expected or {} for exchange in exchanges[index])
        has_members = group in find(existing, "group_id") and group not in find(empty, "group_id")
        if not has_members and not any(partitions_of(offsets)) and "UNSTABLE_OFFSET_COMMIT" not in errors_of(pending):
            unused.append(index)
    return unused


def _is_refused_commit(exchange: ScriptedExchange) -> bool:
    """Apache Kafka creates the group before it checks the metadata, and version 3 before it checks the producer."""
    errors = set(find(exchange.expected, "error_code"))
    if "NONE" in errors:
        return False
    api = exchange.request.api
    return api == "txn_offset_commit" or (api == "offset_commit" and "OFFSET_METADATA_TOO_LARGE" in errors)


def _losses(case: Case, group: str) -> Iterator[Replacements]:
    if _has_acted(case, group):
        return
    is_consumer_group = False
    for index, exchange in enumerate(case.history):
        request, outcome = exchange.request, outcome_of(exchange.expected)
        if not _names(request, group):
            continue
        if request.api == "consumer_group_heartbeat" and outcome == "ok":
            is_consumer_group = True
        elif request.api == "join_group" and any(find(exchange.expected, "leader")):
            is_consumer_group = False
        elif request.api == "join_group" and outcome == "UNKNOWN_MEMBER_ID" and is_consumer_group:
            yield {index: [request, deletion(group)]}
            # Reads show the loss only after the coordinator's next write.
            last = len(case.history) - 1
            yield {last: [deletion(group), case.history[last].request]}


def _has_acted(case: Case, group: str, api: str = "delete_groups") -> bool:
    """Whether the history is already an alternative of this kind. Otherwise the search would never end."""
    return any(other.request.client == BROKER_ITSELF and _names(other.request, group) for other in case.earlier(api))


def _names(request: Request, group: str) -> bool:
    return request.values.get("group_id") == group or group in request.values.get("groups_names", ())
