"""The key, the name and the versions of each API: generated from `protocol/schemas/`; do not edit."""

from typing import Final

PRODUCE: Final = 0
FETCH: Final = 1
LIST_OFFSETS: Final = 2
METADATA: Final = 3
OFFSET_COMMIT: Final = 8
OFFSET_FETCH: Final = 9
FIND_COORDINATOR: Final = 10
JOIN_GROUP: Final = 11
HEARTBEAT: Final = 12
LEAVE_GROUP: Final = 13
SYNC_GROUP: Final = 14
DESCRIBE_GROUPS: Final = 15
LIST_GROUPS: Final = 16
SASL_HANDSHAKE: Final = 17
API_VERSIONS: Final = 18
CREATE_TOPICS: Final = 19
DELETE_TOPICS: Final = 20
DELETE_RECORDS: Final = 21
INIT_PRODUCER_ID: Final = 22
OFFSET_FOR_LEADER_EPOCH: Final = 23
ADD_PARTITIONS_TO_TXN: Final = 24
ADD_OFFSETS_TO_TXN: Final = 25
END_TXN: Final = 26
WRITE_TXN_MARKERS: Final = 27
TXN_OFFSET_COMMIT: Final = 28
DESCRIBE_ACLS: Final = 29
CREATE_ACLS: Final = 30
DELETE_ACLS: Final = 31
DESCRIBE_CONFIGS: Final = 32
ALTER_CONFIGS: Final = 33
ALTER_REPLICA_LOG_DIRS: Final = 34
DESCRIBE_LOG_DIRS: Final = 35
SASL_AUTHENTICATE: Final = 36
CREATE_PARTITIONS: Final = 37
DELETE_GROUPS: Final = 42
ELECT_LEADERS: Final = 43
INCREMENTAL_ALTER_CONFIGS: Final = 44
ALTER_PARTITION_REASSIGNMENTS: Final = 45
LIST_PARTITION_REASSIGNMENTS: Final = 46
OFFSET_DELETE: Final = 47
DESCRIBE_CLIENT_QUOTAS: Final = 48
ALTER_CLIENT_QUOTAS: Final = 49
DESCRIBE_USER_SCRAM_CREDENTIALS: Final = 50
ALTER_USER_SCRAM_CREDENTIALS: Final = 51
VOTE: Final = 52
BEGIN_QUORUM_EPOCH: Final = 53
END_QUORUM_EPOCH: Final = 54
DESCRIBE_QUORUM: Final = 55
ALTER_PARTITION: Final = 56
UPDATE_FEATURES: Final = 57
ENVELOPE: Final = 58
FETCH_SNAPSHOT: Final = 59
DESCRIBE_CLUSTER: Final = 60
DESCRIBE_PRODUCERS: Final = 61
BROKER_REGISTRATION: Final = 62
BROKER_HEARTBEAT: Final = 63
UNREGISTER_BROKER: Final = 64
DESCRIBE_TRANSACTIONS: Final = 65
LIST_TRANSACTIONS: Final = 66
ALLOCATE_PRODUCER_IDS: Final = 67
CONSUMER_GROUP_HEARTBEAT: Final = 68
CONSUMER_GROUP_DESCRIBE: Final = 69
LIST_CONFIG_RESOURCES: Final = 74
DESCRIBE_TOPIC_PARTITIONS: Final = 75
SHARE_GROUP_HEARTBEAT: Final = 76
SHARE_GROUP_DESCRIBE: Final = 77
SHARE_FETCH: Final = 78
SHARE_ACKNOWLEDGE: Final = 79
ADD_RAFT_VOTER: Final = 80
REMOVE_RAFT_VOTER: Final = 81
INITIALIZE_SHARE_GROUP_STATE: Final = 83
READ_SHARE_GROUP_STATE: Final = 84
WRITE_SHARE_GROUP_STATE: Final = 85
DELETE_SHARE_GROUP_STATE: Final = 86
READ_SHARE_GROUP_STATE_SUMMARY: Final = 87
STREAMS_GROUP_HEARTBEAT: Final = 88
STREAMS_GROUP_DESCRIBE: Final = 89
DESCRIBE_SHARE_GROUP_OFFSETS: Final = 90
ALTER_SHARE_GROUP_OFFSETS: Final = 91
DELETE_SHARE_GROUP_OFFSETS: Final = 92
STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE: Final = 93
UNREGISTER_CONTROLLER: Final = 94
ALTER_REMOTE_LOG: Final = 10000
REPORT_LOGS: Final = 10001
LIST_SET_ASIDE: Final = 10005
READ_SET_ASIDE: Final = 10006
DISCARD_SET_ASIDE: Final = 10007
COMPARE_NODES: Final = 10008

NAMES: Final[dict[int, str]] = {
    PRODUCE: "produce",
    FETCH: "fetch",
    LIST_OFFSETS: "list_offsets",
    METADATA: "metadata",
    OFFSET_COMMIT: "offset_commit",
    OFFSET_FETCH: "offset_fetch",
    FIND_COORDINATOR: "find_coordinator",
    JOIN_GROUP: "join_group",
    HEARTBEAT: "heartbeat",
    LEAVE_GROUP: "leave_group",
    SYNC_GROUP: "sync_group",
    DESCRIBE_GROUPS: "describe_groups",
    LIST_GROUPS: "list_groups",
    SASL_HANDSHAKE: "sasl_handshake",
    API_VERSIONS: "api_versions",
    CREATE_TOPICS: "create_topics",
    DELETE_TOPICS: "delete_topics",
    DELETE_RECORDS: "delete_records",
    INIT_PRODUCER_ID: "init_producer_id",
    OFFSET_FOR_LEADER_EPOCH: "offset_for_leader_epoch",
    ADD_PARTITIONS_TO_TXN: "add_partitions_to_txn",
    ADD_OFFSETS_TO_TXN: "add_offsets_to_txn",
    END_TXN: "end_txn",
    WRITE_TXN_MARKERS: "write_txn_markers",
    TXN_OFFSET_COMMIT: "txn_offset_commit",
    DESCRIBE_ACLS: "describe_acls",
    CREATE_ACLS: "create_acls",
    DELETE_ACLS: "delete_acls",
    DESCRIBE_CONFIGS: "describe_configs",
    ALTER_CONFIGS: "alter_configs",
    ALTER_REPLICA_LOG_DIRS: "alter_replica_log_dirs",
    DESCRIBE_LOG_DIRS: "describe_log_dirs",
    SASL_AUTHENTICATE: "sasl_authenticate",
    CREATE_PARTITIONS: "create_partitions",
    DELETE_GROUPS: "delete_groups",
    ELECT_LEADERS: "elect_leaders",
    INCREMENTAL_ALTER_CONFIGS: "incremental_alter_configs",
    ALTER_PARTITION_REASSIGNMENTS: "alter_partition_reassignments",
    LIST_PARTITION_REASSIGNMENTS: "list_partition_reassignments",
    OFFSET_DELETE: "offset_delete",
    DESCRIBE_CLIENT_QUOTAS: "describe_client_quotas",
    ALTER_CLIENT_QUOTAS: "alter_client_quotas",
    DESCRIBE_USER_SCRAM_CREDENTIALS: "describe_user_scram_credentials",
    ALTER_USER_SCRAM_CREDENTIALS: "alter_user_scram_credentials",
    VOTE: "vote",
    BEGIN_QUORUM_EPOCH: "begin_quorum_epoch",
    END_QUORUM_EPOCH: "end_quorum_epoch",
    DESCRIBE_QUORUM: "describe_quorum",
    ALTER_PARTITION: "alter_partition",
    UPDATE_FEATURES: "update_features",
    ENVELOPE: "envelope",
    FETCH_SNAPSHOT: "fetch_snapshot",
    DESCRIBE_CLUSTER: "describe_cluster",
    DESCRIBE_PRODUCERS: "describe_producers",
    BROKER_REGISTRATION: "broker_registration",
    BROKER_HEARTBEAT: "broker_heartbeat",
    UNREGISTER_BROKER: "unregister_broker",
    DESCRIBE_TRANSACTIONS: "describe_transactions",
    LIST_TRANSACTIONS: "list_transactions",
    ALLOCATE_PRODUCER_IDS: "allocate_producer_ids",
    CONSUMER_GROUP_HEARTBEAT: "consumer_group_heartbeat",
    CONSUMER_GROUP_DESCRIBE: "consumer_group_describe",
    LIST_CONFIG_RESOURCES: "list_config_resources",
    DESCRIBE_TOPIC_PARTITIONS: "describe_topic_partitions",
    SHARE_GROUP_HEARTBEAT: "share_group_heartbeat",
    SHARE_GROUP_DESCRIBE: "share_group_describe",
    SHARE_FETCH: "share_fetch",
    SHARE_ACKNOWLEDGE: "share_acknowledge",
    ADD_RAFT_VOTER: "add_raft_voter",
    REMOVE_RAFT_VOTER: "remove_raft_voter",
    INITIALIZE_SHARE_GROUP_STATE: "initialize_share_group_state",
    READ_SHARE_GROUP_STATE: "read_share_group_state",
    WRITE_SHARE_GROUP_STATE: "write_share_group_state",
    DELETE_SHARE_GROUP_STATE: "delete_share_group_state",
    READ_SHARE_GROUP_STATE_SUMMARY: "read_share_group_state_summary",
    STREAMS_GROUP_HEARTBEAT: "streams_group_heartbeat",
    STREAMS_GROUP_DESCRIBE: "streams_group_describe",
    DESCRIBE_SHARE_GROUP_OFFSETS: "describe_share_group_offsets",
    ALTER_SHARE_GROUP_OFFSETS: "alter_share_group_offsets",
    DELETE_SHARE_GROUP_OFFSETS: "delete_share_group_offsets",
    STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE: "streams_group_topology_description_update",
    UNREGISTER_CONTROLLER: "unregister_controller",
    ALTER_REMOTE_LOG: "alter_remote_log",
    REPORT_LOGS: "report_logs",
    LIST_SET_ASIDE: "list_set_aside",
    READ_SET_ASIDE: "read_set_aside",
    DISCARD_SET_ASIDE: "discard_set_aside",
    COMPARE_NODES: "compare_nodes",
}
"""By key: the name of the schema file, of the module with the messages, and of the module with the handler."""

VERSIONS: Final[dict[int, tuple[int, int]]] = {
    PRODUCE: (3, 13),
    FETCH: (4, 18),
    LIST_OFFSETS: (1, 11),
    METADATA: (0, 13),
    OFFSET_COMMIT: (2, 10),
    OFFSET_FETCH: (1, 10),
    FIND_COORDINATOR: (0, 6),
    JOIN_GROUP: (0, 9),
    HEARTBEAT: (0, 4),
    LEAVE_GROUP: (0, 5),
    SYNC_GROUP: (0, 5),
    DESCRIBE_GROUPS: (0, 6),
    LIST_GROUPS: (0, 5),
    SASL_HANDSHAKE: (0, 1),
    API_VERSIONS: (0, 5),
    CREATE_TOPICS: (2, 7),
    DELETE_TOPICS: (1, 6),
    DELETE_RECORDS: (0, 2),
    INIT_PRODUCER_ID: (0, 6),
    OFFSET_FOR_LEADER_EPOCH: (2, 4),
    ADD_PARTITIONS_TO_TXN: (0, 5),
    ADD_OFFSETS_TO_TXN: (0, 4),
    END_TXN: (0, 5),
    WRITE_TXN_MARKERS: (1, 2),
    TXN_OFFSET_COMMIT: (0, 6),
    DESCRIBE_ACLS: (1, 3),
    CREATE_ACLS: (1, 3),
    DELETE_ACLS: (1, 3),
    DESCRIBE_CONFIGS: (1, 4),
    ALTER_CONFIGS: (0, 2),
    ALTER_REPLICA_LOG_DIRS: (1, 2),
    DESCRIBE_LOG_DIRS: (1, 5),
    SASL_AUTHENTICATE: (0, 2),
    CREATE_PARTITIONS: (0, 3),
    DELETE_GROUPS: (0, 3),
    ELECT_LEADERS: (0, 2),
    INCREMENTAL_ALTER_CONFIGS: (0, 1),
    ALTER_PARTITION_REASSIGNMENTS: (0, 1),
    LIST_PARTITION_REASSIGNMENTS: (0, 0),
    OFFSET_DELETE: (0, 0),
    DESCRIBE_CLIENT_QUOTAS: (0, 1),
    ALTER_CLIENT_QUOTAS: (0, 1),
    DESCRIBE_USER_SCRAM_CREDENTIALS: (0, 0),
    ALTER_USER_SCRAM_CREDENTIALS: (0, 0),
    VOTE: (0, 2),
    BEGIN_QUORUM_EPOCH: (0, 1),
    END_QUORUM_EPOCH: (0, 1),
    DESCRIBE_QUORUM: (0, 2),
    ALTER_PARTITION: (2, 3),
    UPDATE_FEATURES: (0, 2),
    ENVELOPE: (0, 0),
    FETCH_SNAPSHOT: (0, 1),
    DESCRIBE_CLUSTER: (0, 2),
    DESCRIBE_PRODUCERS: (0, 0),
    BROKER_REGISTRATION: (0, 4),
    BROKER_HEARTBEAT: (0, 2),
    UNREGISTER_BROKER: (0, 0),
    DESCRIBE_TRANSACTIONS: (0, 0),
    LIST_TRANSACTIONS: (0, 2),
    ALLOCATE_PRODUCER_IDS: (0, 0),
    CONSUMER_GROUP_HEARTBEAT: (0, 1),
    CONSUMER_GROUP_DESCRIBE: (0, 1),
    LIST_CONFIG_RESOURCES: (0, 1),
    DESCRIBE_TOPIC_PARTITIONS: (0, 0),
    SHARE_GROUP_HEARTBEAT: (1, 1),
    SHARE_GROUP_DESCRIBE: (1, 1),
    SHARE_FETCH: (1, 2),
    SHARE_ACKNOWLEDGE: (1, 2),
    ADD_RAFT_VOTER: (0, 1),
    REMOVE_RAFT_VOTER: (0, 0),
    INITIALIZE_SHARE_GROUP_STATE: (0, 0),
    READ_SHARE_GROUP_STATE: (0, 0),
    WRITE_SHARE_GROUP_STATE: (0, 1),
    DELETE_SHARE_GROUP_STATE: (0, 0),
    READ_SHARE_GROUP_STATE_SUMMARY: (0, 1),
    STREAMS_GROUP_HEARTBEAT: (0, 1),
    STREAMS_GROUP_DESCRIBE: (0, 1),
    DESCRIBE_SHARE_GROUP_OFFSETS: (0, 1),
    ALTER_SHARE_GROUP_OFFSETS: (0, 0),
    DELETE_SHARE_GROUP_OFFSETS: (0, 0),
    STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE: (0, 0),
    UNREGISTER_CONTROLLER: (0, 0),
    ALTER_REMOTE_LOG: (0, 0),
    REPORT_LOGS: (0, 0),
    LIST_SET_ASIDE: (0, 0),
    READ_SET_ASIDE: (0, 0),
    DISCARD_SET_ASIDE: (0, 0),
    COMPARE_NODES: (0, 0),
}
"""By key: the lowest and the highest version that the codec can read and write."""
