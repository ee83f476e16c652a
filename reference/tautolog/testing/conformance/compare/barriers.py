"""Kafka responds to some changes before they are visible. After those, reads are repeated until they show the change.

These reads are compared too, so they also check each such change.
"""

from __future__ import annotations

from collections.abc import Iterator

import attrs

from tautolog.testing.conformance.compare.drawing.config_values import TOPIC_CONFIGS
from tautolog.testing.conformance.compare.drawing.knowledge import Knowledge
from tautolog.testing.conformance.compare.requests import OWN, Request, Values, errors_of, find
from tautolog.testing.conformance.compare.sides.offer import Offer


def after(request: Request, response: Values | None, offer: Offer, known: Knowledge) -> Iterator[Request]:
    """The barriers behind a request, whose response is None if it waits. Each must be sent before the next is taken."""
    for api, values, is_everywhere in _reads(request, response, offer, known):
        if api in offer.versions:
            barrier = attrs.evolve(offer.request(api, values, "auditor"), purpose="barrier")
            if is_everywhere:
                yield from (attrs.evolve(barrier, route=index) for index in range(offer.brokers))
            else:
                yield barrier


def _reads(
    request: Request, response: Values | None, offer: Offer, known: Knowledge
) -> Iterator[tuple[str, Values, bool]]:
    api, values = request.api, request.values
    if response is None:
        if api in {"join_group", "sync_group"}:
            yield "describe_groups", {"groups": [values["group_id"]]}, False
        return
    if request.purpose != "step" or not request.is_change:
        return
    if api in {"create_topics", "metadata"}:
        known.named |= {name for name in find(values, "name") if name and name.startswith(OWN)}
    if api in {"create_topics", "delete_topics", "create_partitions", "metadata"} and known.named:
        before = dict(known.partitions)
        topics = [{"name": name, "topic_id": None} for name in sorted(known.named)]
        yield "metadata", {"topics": topics, "allow_auto_topic_creation": False}, True
        if known.partitions != before:  # the leaders must have heard of it too
            yield from _ends(offer, known, isolation_level=0)
    elif api in {"end_txn", "init_producer_id"} and values["transactional_id"]:
        yield "describe_transactions", {"transactional_ids": [values["transactional_id"]]}, False
        if not errors_of(response):
            yield from _ends(offer, known, isolation_level=1)
    elif values.get("acks") in {0, 1}:
        yield from _ends(offer, known, isolation_level=0)
    elif api in {"alter_configs", "incremental_alter_configs"}:
        resources = [resource | {"configuration_keys": list(TOPIC_CONFIGS)} for resource in values["resources"]]
        yield "describe_configs", {"resources": [_without(resource, "configs") for resource in resources]}, True
    elif api == "alter_share_group_offsets" or (api == "share_group_heartbeat" and response.get("member_epoch", 0) > 0):
        # The group notes only later that its partitions are initialized, and no heartbeat assigns them before that.
        yield "describe_share_group_offsets", {"groups": [{"group_id": values["group_id"], "topics": None}]}, False
    elif api == "alter_client_quotas":
        for name in find(values, "entity_name"):
            component = {"entity_type": "client-id", "match_type": 0, "match": name}
            yield "describe_client_quotas", {"components": [component]}, True


def _without(values: Values, field: str) -> Values:
    return {name: value for name, value in values.items() if name != field}


def _ends(offer: Offer, known: Knowledge, isolation_level: int) -> Iterator[tuple[str, Values, bool]]:
    topics: list[Values] = [
        {"name": name, "partitions": [{"partition_index": index, "timestamp": -1} for index in range(count)]}
        for name, count in sorted(known.partitions.items())
    ]
    lists = [topics] if topics else []
    if offer.brokers > 1:
        lists = [[topic | {"partitions": [partition]}] for topic in topics for partition in topic["partitions"]]
    for listed in lists:
        yield "list_offsets", {"replica_id": -1, "isolation_level": isolation_level, "topics": listed}, False
