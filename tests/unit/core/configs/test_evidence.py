"""The reference page says "works" only for a config whose effect a test shows.

Such a test is in `ELSEWHERE`, or it is a probe in this folder (`support.config_effects`). A broker config that is the default of a topic
config counts if it reaches the log, and if a test shows what the log does with it.
"""

import ast
import re
from importlib import import_module
from pathlib import Path

import pytest
from tools import config_reference

from support.broker.whole_broker import WholeBroker
from tautolog.core.configs import definitions
from tautolog.core.log.config import LogConfig

TESTS = Path(__file__).parents[3]

OF_THE_LOG = {
    "cleanup.policy": "unit/core/log/test_log_retention.py::test_cleanup_policy_must_contain_delete",
    "flush.messages": "unit/core/partition/test_flushes.py::test_every_third_record_is_synced",
    "flush.ms": "unit/core/partition/test_flushes.py::test_record_is_synced_after_flush_ms",
    "local.retention.bytes": "unit/core/remote/test_uploads.py::test_local_retention_keeps_copies",
    "local.retention.ms": "unit/core/remote/test_uploads.py::test_local_retention_keeps_copies",
    "remote.copy.lag.bytes": "unit/core/remote/test_uploads.py::test_copy_lag_delays_the_upload",
    "remote.copy.lag.ms": "unit/core/remote/test_uploads.py::test_copy_lag_delays_the_upload",
    "max.compaction.lag.ms": "unit/core/log/test_log_compaction.py::test_start_after_the_maximum_lag",
    "max.message.bytes": "unit/core/api/test_produce.py::test_batch_larger_than_max_message_bytes_is_refused",
    "message.timestamp.type": "unit/core/api/test_produce.py::test_broker_sets_log_append_time",
    "min.compaction.lag.ms": "unit/core/log/test_log_compaction.py::test_records_younger_than_the_minimum_lag",
    "compression.type": "unit/core/api/test_produce.py::test_topic_decides_about_the_compression",
    "retention.bytes": "unit/core/log/test_log_retention.py::test_keeps_at_least_the_limit",
    "retention.ms": "unit/core/partition/test_replicas.py::test_retention_deletes_old_segments",
    "segment.index.bytes": "unit/core/log/test_log_appends.py::test_if_the_index_is_full",
    "segment.jitter.ms": "unit/core/log/test_log_limits.py::test_jitter_rolls_segments_earlier",
    "segment.ms": "unit/core/log/test_log_appends.py::test_by_the_timestamps_of_the_records",
}
ELSEWHERE = {f"topic:{name}": test for name, test in OF_THE_LOG.items()} | {
    "allow.everyone.if.no.acl.found": "unit/core/api/test_permissions.py::test_everyone_may_use_only_resources_without_any_acl",
    "audit.changes": "unit/core/api/test_audit_of_changes.py::test_changes_have_no_lines_by_default",
    "authorizer.class.name": "interop/net/test_permissions_and_quotas.py::test_produce_names_the_missing_permission",
    "config.file.overridden": "unit/core/test_forgotten_configs.py::test_line_of_the_file_that_was_overridden_is_no_choice",
    "auto.create.topics.enable": "unit/core/api/test_metadata.py::test_auto_creation_can_be_disabled",
    "auto.replica.rebalance.enable": "unit/core/controller/test_spreading.py::test_nothing_moves_if_it_is_switched_off",
    **dict.fromkeys(
        ("auto.replica.rebalance.rate", "auto.replica.rebalance.max.moves"),
        "unit/core/controller/test_spreading.py::test_moves_are_few_and_throttled_and_survive_the_controller",
    ),
    "unclean.recovery.timeout.ms": "unit/core/controller/test_elections_by_logs.py::test_stale_replica_waits_for_one_that_should_be_complete",
    "old.single.replicas.confirmed": "simulation/core/test_default_replicas.py::test_health_names_old_topics_with_one_replica",
    "min.insync.replicas.auto": "simulation/core/test_default_replicas.py::test_upgraded_cluster_keeps_its_value",
    "offsets.leader.wait.ms": "simulation/core/test_groups_in_power_cuts.py::test_consumer_waits_for_any_absent_leader_if_configured",
    "broker.rack": "unit/core/api/test_metadata.py::test_metadata_contains_the_rack",
    "connections.max.idle.ms": "interop/net/security/test_listener_configs.py::test_idle_connection_is_closed",
    "controller.quorum.auto.join.enable": "properties/core/quorum/test_new_disks.py::test_new_controller_joins_by_itself_only_if_it_may",
    "controller.quorum.bootstrap.servers": "interop/net/test_stock_files.py::test_three_nodes_found_one_cluster",
    "cordoned.log.dirs": "unit/core/controller/test_cordons.py::test_cordon_of_the_start_counts_until_a_change_lifts_it",
    "controller.quorum.voters": "interop/net/test_separate_roles.py::test_brokers_outside_the_quorum_serve_clients",
    "delete.topic.enable": "unit/core/api/test_topics_admin.py::test_deletion_can_be_disabled",
    "disk.reserve.bytes": "unit/net/test_reserve.py::test_config_sets_the_size",
    "queued.max.bytes": "simulation/core/test_slow_links.py::test_one_config_bounds_the_queues",
    "disk.stall.timeout.ms": "simulation/core/test_bad_disks.py::test_stall_timeout_is_a_config",
    "errors.deadletterqueue.auto.create.topics.enable": "unit/core/share/test_share_dead_letters.py::test_broker_creates_the_topic_if_it_may",
    "remote.fetch.max.wait.ms": "unit/core/remote/test_remote_fetches.py::test_fetch_waits_for_the_store_as_configured",
    "remote.upload.backlog.bytes": "unit/core/remote/test_backpressure.py::test_producers_are_throttled_to_the_rate_of_the_uploads",
    "remote.read.cache.bytes": "unit/core/remote/test_remote_fetches.py::test_many_readers_advance_with_a_small_cache",
    "remote.log.reader.threads": "unit/core/remote/test_remote_fetches.py::test_reads_at_once_are_limited",
    **dict.fromkeys(
        (
            f"remote.log.manager.fetch.{name}"
            for name in ("max.bytes.per.second", "quota.window.num", "quota.window.size.seconds")
        ),
        "unit/core/remote/test_remote_fetches.py::test_reads_keep_to_their_rate",
    ),
    "remote.list.offsets.request.timeout.ms": "unit/core/remote/test_remote_offsets.py::test_search_ends_after_its_timeout",
    "remote.log.storage.system.enable": "interop/remote/test_stores.py::test_switch_of_kafka_must_agree_with_the_address",
    "remote.storage.url": "simulation/sim/test_object_store.py::test_calls_fail_without_an_address",
    "topic:remote.storage.enable": "unit/core/remote/test_uploads.py::test_existing_topic_is_uploaded_from_its_start",
    "topic:remote.log.copy.disable": "unit/core/remote/test_uploads.py::test_disabled_copy_keeps_both_parts",
    "topic:remote.log.delete.on.disable": "unit/core/remote/test_remote_retention.py::test_switching_off_removes_the_remote_part",
    "remote.log.manager.task.interval.ms": "unit/core/remote/test_uploads.py::test_idle_segment_is_uploaded",
    **dict.fromkeys(
        (
            f"remote.log.manager.copy.{name}"
            for name in ("max.bytes.per.second", "quota.window.num", "quota.window.size.seconds")
        ),
        "unit/core/remote/test_uploads.py::test_copies_keep_to_their_rate",
    ),
    "fetch.max.bytes": "unit/core/api/test_fetch.py::test_broker_config_limits_the_size_of_a_fetch",
    "group.consumer.max.size": "unit/core/groups/test_consumer_groups.py::test_full_group_refuses_members",
    "group.consumer.migration.policy": "unit/core/groups/test_consumer_groups.py::test_migration_policy_can_forbid_the_change",
    "group.max.size": "unit/core/groups/test_group_requests.py::test_loaded_group_above_its_size_limit_rebalances",
    "group.share.max.size": "unit/core/groups/test_share_groups.py::test_full_group_refuses_members",
    "log.cleaner.backoff.ms": "unit/core/partition/test_replicas.py::test_compaction_removes_old_values",
    "log.cleaner.enable": "unit/core/partition/test_replicas.py::test_disabled_cleaner_compacts_nothing",
    **dict.fromkeys(
        ("log.scrub.bytes.per.second", "log.scrub.interval.ms"),
        "unit/core/repair/test_scrubber.py::test_keeps_to_its_rate_and_its_interval",
    ),
    "clock.max.difference.ms": "simulation/core/test_clocks.py::test_small_difference_is_no_problem",
    "clock.settle.ms": "simulation/core/test_clocks.py::test_jump_of_all_clocks_counts_when_it_has_lasted",
    "clock.confirmed.ms": "simulation/core/test_unconfirmed_dates.py::test_nothing_expires_until_the_date_is_confirmed",
    "controller.former.addresses": "interop/local/test_moved_directories.py::test_two_copies_of_a_cluster_run_side_by_side",
    "log.dirs.refuse.empty": "simulation/core/test_identity.py::test_careful_node_starts_with_an_empty_directory_only_on_purpose",
    "log.damage.discard": "unit/core/repair/test_recopying.py::test_operator_gives_up_only_the_named_range",
    "log.removals.paused": "simulation/core/test_lost_metadata.py::test_removals_wait_until_an_operator_has_checked_the_configs",
    "log.dirs": "unit/core/api/test_partition_admin.py::test_directory_has_its_configured_name",
    "max.connection.creation.rate": "unit/net/test_client_limits.py::test_refused_connections_do_not_count_for_a_rate",
    **dict.fromkeys(
        ("max.connections", "max.connections.per.ip", "max.connections.per.ip.overrides"),
        "unit/net/test_client_limits.py::test_limits_by_address_and_listener_and_of_the_broker",
    ),
    "max.incremental.fetch.session.cache.slots": "unit/core/partition/test_fetch_sessions.py::test_cache_without_slots_opens_no_session",
    "max.replication.factor": "unit/core/controller/test_replica_cap.py::test_topic_gets_at_most_the_cap_and_accepts_writes",
    "max.request.partition.size.limit": "unit/core/api/test_metadata.py::test_broker_config_limits_described_partitions",
    "metadata.log.max.record.bytes.between.snapshots": "unit/core/controller/test_metadata_log.py::test_snapshot_is_written_when_the_log_is_larger_than_its_config",
    "num.partitions": "unit/core/api/test_metadata.py::test_auto_creation_uses_defaults_and_skips_the_metadata_topic",
    **dict.fromkeys(
        ("offsets.retention.minutes", "offsets.retention.check.interval.ms"),
        "unit/core/groups/test_groups_on_disk.py::test_offsets_expire_by_the_wall_clock",
    ),
    "process.roles": "interop/net/test_separate_roles.py::test_brokers_outside_the_quorum_serve_clients",
    "replica.lag.time.max.ms": "unit/core/partition/test_followers_in_a_cluster.py::test_paused_follower_leaves_the_isr",
    **dict.fromkeys(
        (
            "leader.replication.throttled.rate",
            "follower.replication.throttled.rate",
            "topic:leader.replication.throttled.replicas",
            "topic:follower.replication.throttled.replicas",
        ),
        "unit/core/partition/test_throttles.py::test_move_keeps_to_the_rate",
    ),
    **dict.fromkeys(
        ("replication.quota.window.num", "replication.quota.window.size.seconds"),
        "unit/core/partition/test_throttles.py::test_bytes_of_replicas_in_sync_count_for_one_window",
    ),
    "replica.selector.class": "unit/core/partition/test_requests_to_followers.py::test_leader_returns_the_replica_in_the_rack",
    **dict.fromkeys(
        (
            "listeners",
            "advertised.listeners",
            "allow.anonymous.listeners",
            "connections.max.reauth.ms",
            "connection.failed.authentication.delay.ms",
            "sasl.server.max.receive.size",
            "socket.request.max.bytes",
        ),
        "interop/net/security/test_listener_configs.py::test_limits_of_frames_and_logins",
    ),
    "ssl.keystore.location": "interop/net/security/test_connections.py::test_certificate_is_renewed_without_a_restart",
    **dict.fromkeys(
        ("transactional.id.expiration.ms", "transaction.remove.expired.transaction.cleanup.interval.ms"),
        "unit/core/transactions/test_coordinator.py::test_unused_transactional_ids_expire",
    ),
}
SYNONYMS = [(name, synonym) for name in OF_THE_LOG for synonym in definitions.topic()[name].synonyms]


@pytest.mark.slow
@pytest.mark.parametrize("test", sorted(set(ELSEWHERE.values())))
def test_named_test_exists_and_mentions_its_configs(test):
    path, _, function = test.partition("::")
    tree = ast.parse((TESTS / path).read_text(encoding="utf-8"))
    source = "".join(ast.unparse(node) for node in ast.walk(tree) if getattr(node, "name", None) == function)
    for name in (name.removeprefix("topic:") for name, named in ELSEWHERE.items() if named == test):
        assert re.search(rf"(?<!\w){name.replace('.', '[._]')}(?![\w.])", source), name


@pytest.mark.parametrize(("name", "synonym"), SYNONYMS)
def test_topic_config_and_its_default_reach_the_log(name, synonym):
    words = {"cleanup.policy": "compact", "compression.type": "gzip", "message.timestamp.type": "LogAppendTime"}
    text = words.get(name, "7200000")
    short = {"minutes": "120", "hours": "2"}.get(synonym.rpartition(".")[2], text)
    expected = int(text) if text.isdigit() else (text,) if name == "cleanup.policy" else text
    field = name.replace(".", "_")
    assert getattr(LogConfig(), field) != expected
    for settings, own in (({}, {name: text}), ({synonym: short}, {})):
        world = WholeBroker(**settings)
        world.controller.create_topic("t", 1, own)
        assert getattr(world.broker.replicas.get("t", 0).log.config, field) == expected


def test_page_says_works_only_where_a_test_shows_it():
    modules = [
        import_module(f"unit.core.configs.{path.stem}") for path in Path(__file__).parent.glob("test_effects_*.py")
    ]
    tests = [test for module in modules for name, test in vars(module).items() if name.startswith("test_")]
    shown = {*ELSEWHERE, *(synonym for _, synonym in SYNONYMS), *(name for test in tests for name in test.shown)}
    tables = {"": definitions.broker(), "topic:": definitions.topic(), "group:": definitions.group()}
    working = {
        prefix + name
        for prefix, table in tables.items()
        for name, definition in table.items()
        if definition.effect is definitions.Effect.WORKS
    }
    assert shown <= working
    assert working - shown == config_reference.UNTESTED, sorted(working - shown)
