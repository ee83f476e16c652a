"""Chooses the next step. An example has few themes, so that its requests meet each other (swarm testing)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from tautolog.testing.conformance.compare.drawing.draw import DrawnStep, ExampleState
from tautolog.testing.conformance.compare.drawing.knowledge import JANITOR, JOINS
from tautolog.testing.conformance.compare.requests import IDLE_CONSUMER, role_of


class Actions(NamedTuple):
    """Some clients and their APIs. A word that stands twice is drawn twice as often."""

    weight: int
    clients: str
    apis: str


_WRITER: Final = Actions(2, "plain", "produce")
_OFFSETS: Final = "offset_fetch offset_fetch offset_commit offset_delete delete_groups list_groups describe_groups"
THEMES: Final = {
    "records": [
        Actions(3, "plain", "produce"),
        Actions(4, "reader", "fetch fetch list_offsets list_offsets list_offsets"),
        Actions(
            1, "admin", "delete_records " * 4 + "offset_for_leader_epoch offset_for_leader_epoch describe_log_dirs"
        ),
    ],
    "sessions": [
        _WRITER,
        Actions(4, "session", "fetch " * 9 + "again"),
        Actions(1, "waiter", "fetch"),
        Actions(1, "admin", "fetch fetch fetch delete_records delete_records delete_topics"),
    ],
    "idempotence": [
        Actions(5, "idempotent-1 idempotent-1 idempotent-2", "produce " * 9 + "again again again init_producer_id"),
        Actions(1, "reader", "fetch describe_producers"),
    ],
    "transactions": [
        Actions(
            6,
            "transactional-1 transactional-1 transactional-2 " * 4 + "transactional-3",
            "produce produce produce end_txn end_txn txn_offset_commit again " * 3
            + "add_partitions_to_txn add_partitions_to_txn add_offsets_to_txn init_producer_id init_producer_id",
        ),
        Actions(2, "reader", "fetch fetch list_offsets list_offsets offset_fetch offset_fetch"),
        Actions(1, "reader reader waiter", "fetch"),
        Actions(1, "admin", "describe_producers describe_transactions list_transactions delete_records"),
    ],
    "topics": [
        Actions(2, "admin", "create_topics create_topics delete_topics create_partitions again"),
        Actions(1, "admin", "metadata metadata describe_topic_partitions"),
    ],
    "configs": [
        Actions(3, "admin", "alter_configs incremental_alter_configs incremental_alter_configs describe_configs")
    ],
    "offsets": [Actions(4, "admin", f"offset_commit offset_commit offset_fetch {_OFFSETS} " * 2 + "delete_topics")],
    "classic groups": [
        Actions(
            10,
            "classic-1 classic-1 classic-1 classic-2 classic-2 classic-3",
            "join_group heartbeat offset_commit " * 2 + "heartbeat sync_group leave_group again",
        ),
        Actions(2, "admin", f"describe_groups describe_groups leave_group {_OFFSETS}"),
    ],
    "consumer groups": [
        Actions(
            6,
            "consumer-1 consumer-1 consumer-1 consumer-2 consumer-2 consumer-3",
            "consumer_group_heartbeat " * 6 + "offset_commit offset_commit offset_fetch again",
        ),
        Actions(2, "admin", f"consumer_group_describe consumer_group_describe consumer_group_describe {_OFFSETS}"),
    ],
    "share groups": [
        _WRITER,
        Actions(5, "share-1 share-1 share-2", "share_fetch " * 4 + "share_acknowledge " * 2 + "share_group_heartbeat"),
        Actions(
            1,
            "admin",
            "share_group_describe describe_share_group_offsets describe_share_group_offsets "
            "alter_share_group_offsets delete_share_group_offsets delete_groups list_groups",
        ),
    ],
    "cluster": [
        Actions(
            2,
            "admin",
            "api_versions describe_cluster find_coordinator find_coordinator metadata elect_leaders "
            "list_config_resources alter_partition_reassignments list_partition_reassignments "
            "alter_client_quotas alter_client_quotas describe_client_quotas describe_client_quotas",
        )
    ],
}
APIS: Final = sorted({api for lines in THEMES.values() for line in lines for api in line.apis.split()} - {"again"})
_NEEDS: Final = {
    "idempotence": "init_producer_id",
    "transactions": "end_txn",
    "classic groups": "join_group",
    "consumer groups": "consumer_group_heartbeat",
    "share groups": "share_fetch",
}
_FREQUENT: Final = ("records", "transactions", "transactions", "classic groups")
_EFFECTS: Final = {
    api: reads.split()
    for apis, reads in {
        "produce delete_records": "fetch list_offsets",
        "end_txn init_producer_id": "fetch offset_fetch describe_producers",
        "offset_commit txn_offset_commit offset_delete": "offset_fetch",
        "delete_groups": "offset_fetch list_groups",
        "create_topics": "describe_configs offset_fetch",
        "create_partitions": "describe_configs fetch",
        "delete_topics": "offset_fetch fetch describe_configs",
        "sync_group leave_group": "describe_groups list_groups",
        "consumer_group_heartbeat": "consumer_group_describe",
        "share_acknowledge alter_share_group_offsets delete_share_group_offsets": "describe_share_group_offsets",
    }.items()
    for api in apis.split()
}
"""The reads in which the effect of a request shows."""
_FIRST: Final = {"idempotent": "init_producer_id", "transactional": "init_producer_id", **JOINS}
_LENGTHS: Final = (40, 70, 70, 110)


def steps(state: ExampleState) -> Iterator[DrawnStep]:
    """The steps of a new example. Each depends on what the clients have learned from the steps before it."""
    chooser = state.chooser
    assert chooser is not None
    chance = chooser.chance
    offered = state.offer.versions
    themes = _themes(state)
    lines = [line for theme in themes for line in THEMES[theme] for _ in range(line.weight)]
    options = [(line, api) for line in lines for api in chance.choices(line.apis.split(), k=40)]
    options = [(line, api) for line, api in options if api in offered or api == "again"]
    audits: set[str] = set()
    yield DrawnStep("create_topics", "founder")
    yield DrawnStep("api_versions", "founder", {})
    if "sessions" in themes:
        yield from _idle_consumer(state)
    for _ in range(chance.choice(_LENGTHS) if options else 0):
        rivals = [
            (api, chance.choice(line.clients.split())) for line, api in chance.sample(options, min(2, len(options)))
        ]
        if chance.random() < 0.5:  # otherwise the weights would not count
            del rivals[1:]
        weighted = [((api, role_of(client)), 1) for api, client in rivals]
        api, client = rivals[chooser.rarest(weighted, [state.knowledge.last_change])]
        if role_of(client) == "classic" and (helper := _end_of_rebalance(state)) and chance.random() < 0.7:
            yield helper
            continue
        actor = state.knowledge.actors[client]
        if actor.waiting:
            continue
        if role_of(client) in _FIRST and not actor.epochs and chance.random() < 0.95:
            api = _FIRST[role_of(client)]
        elif api == "share_acknowledge" and not actor.session_epoch and chance.random() < 0.9:
            api = "share_fetch"
        elif actor.due is not None and chance.random() < 0.75:
            api = actor.due
        yield DrawnStep(api, client)
        if "~a" not in state.knowledge.partitions and chance.random() < 0.3:
            yield DrawnStep("create_topics", "founder")  # otherwise the rest of the example would find no topic
        audits.update(_EFFECTS.get(api, ()))
        if api in _EFFECTS and chance.random() < 0.25:
            yield DrawnStep(chance.choice(_EFFECTS[api]), chance.choice(["reader", "auditor"]))
    yield from (DrawnStep(api, "auditor") for api in sorted(audits))


def _idle_consumer(state: ExampleState) -> Iterator[DrawnStep]:
    """Two incremental fetches that wait for a write: one without partitions, and one with a new position.

    They come before all other steps, because a deletion or a transaction would give a broker a reason to respond early.
    """
    write, fetch = DrawnStep("produce", "plain", {}), DrawnStep("fetch", IDLE_CONSUMER, {})
    yield write
    if state.knowledge.logs["~a", 0].end:  # otherwise the topic refuses such writes, and no wait would end
        yield fetch
    if state.knowledge.actors[IDLE_CONSUMER].session_epoch:
        yield from (fetch, write, fetch, write)


def _end_of_rebalance(state: ExampleState) -> DrawnStep | None:
    """If a member of the classic group waits, the next step that brings it nearer to its response."""
    assert state.chooser is not None
    members = {name: actor for name, actor in state.knowledge.actors.items() if role_of(name) == "classic"}
    if not any(actor.waiting for actor in members.values()):
        return None
    awaited = [
        DrawnStep(actor.due or "heartbeat", name)
        for name, actor in members.items()
        if actor.ids and not actor.waiting and not actor.has_left
    ]
    if state.knowledge.abandoned_member_ids() and state.offer.versions.get("leave_group", [0])[-1] >= 3:
        awaited.append(DrawnStep("leave_group", JANITOR))
    return state.chooser.chance.choice(awaited) if awaited else None


def _themes(state: ExampleState) -> list[str]:
    chooser = state.chooser
    assert chooser is not None
    offered = [name for name in (*THEMES, *_FREQUENT) if _NEEDS.get(name, "metadata") in state.offer.versions]
    chosen: list[str] = []
    for _ in range(chooser.chance.choice([1, 2, 2, 3, 3, 4])):
        weighted = [(("theme", name), offered.count(name)) for name in dict.fromkeys(offered) if name not in chosen]
        chosen.append(weighted[chooser.rarest(weighted, chosen or [""])][0][1])
    return chosen
