"""One table says what each field of a request means: which values clients put there, and which would be wrong.

A key is the name of a field, perhaps after its API or the field that contains it; the most specific key wins. A meaning
returns a value in symbols. For a list of structures it returns a dict for each item, with the fields that it has
decided. The keys `TOPIC` and `PARTITION` there tell the inner fields what they are about.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tautolog.testing.conformance.compare.drawing.draw import Draw
from tautolog.testing.conformance.compare.drawing.meanings import admin, groups, records, shares, topics, transactions

MEANINGS: Final[dict[str, Callable[[Draw], Any]]] = {
    name: meaning
    for subject in (topics, records, transactions, groups, shares, admin)
    for names, meaning in subject.MEANINGS.items()
    for name in names.split()
}
FIELDS_LEFT_OUT: Final = {
    name: reason
    for names, reason in {
        "fetch.cluster_id replica_state replica_directory_id fetch.high_watermark fetch.log_start_offset": (
            "only a follower sets it"
        ),
        "api_versions.cluster_id api_versions.node_id": "it names the cluster, which no symbol stands for",
    }.items()
    for name in names.split()
}
"""These fields keep their defaults."""
APIS_LEFT_OUT: Final = {
    name: reason
    for names, reason in {
        "sasl_handshake sasl_authenticate": "each connection sends them for its login",
        "create_acls delete_acls describe_acls alter_user_scram_credentials describe_user_scram_credentials": (
            "the reference has no users and no authorizer, and a change could lock the run out"
        ),
        "describe_quorum unregister_broker unregister_controller add_raft_voter remove_raft_voter update_features "
        "alter_replica_log_dirs": "they concern the installation, and none of the run's own names",
        "write_txn_markers initialize_share_group_state read_share_group_state write_share_group_state "
        "delete_share_group_state read_share_group_state_summary": "brokers send them to each other",
        "streams_group_heartbeat streams_group_describe streams_group_topology_description_update": (
            "the tasks of a member are the assignor's own choice, so the two sides would part at once"
        ),
    }.items()
    for name in names.split()
}


def key_of(api: str, parent: str, field: str) -> str:
    """The most specific key for a field."""
    keys = (f"{api}.{parent}.{field}", f"{api}.{field}", f"{parent}.{field}")
    return next((key for key in keys if key in MEANINGS or key in FIELDS_LEFT_OUT), field)
