"""The topic configs that a log does not use.

They are not in `LogConfig`, because a change of that object interrupts retention and compaction, and each reassignment may change the
throttled replicas. Their users read them by name from the metadata.
"""

from __future__ import annotations

from typing import Annotated

from tautolog.core.config_declaration import Long, Spec, Strings


class OtherTopicConfigs:
    """Only declarations (`tautolog.core.config_declaration`): no instance holds the values of a topic."""

    file_delete_delay_ms: Annotated[
        Long, Spec("0..", "log.segment.delete.delay.ms", effect="unused", after="max.compaction.lag.ms")
    ] = 60_000
    """Has no effect; in Kafka, it delays the removal of a deleted segment's files."""
    unclean_leader_election_enable: Annotated[
        bool, Spec("", "unclean.leader.election.enable", after="cleanup.policy")
    ] = False
    """Whether a replica that may lack committed records can become the leader when no safe replica is available, which can lose them."""
    preallocate: Annotated[bool, Spec("", "log.preallocate", effect="unused", after="compression.zstd.level")] = False
    """Has no effect; in Kafka, it gives the file of a new segment its full size at once."""
    leader_replication_throttled_replicas: Annotated[
        Strings, Spec("replicas", after="message.timestamp.after.max.ms")
    ] = ()
    """The replicas that, as leaders, send to out-of-sync followers no faster than `leader.replication.throttled.rate`."""
    follower_replication_throttled_replicas: Annotated[
        Strings, Spec("replicas", after="leader.replication.throttled.replicas")
    ] = ()
    """The replicas that, as out-of-sync followers, fetch no faster than `follower.replication.throttled.rate`."""
    remote_log_delete_on_disable: Annotated[bool, Spec()] = False
    """Confirms that the topic's remote segments may be deleted; without it, `remote.storage.enable` cannot be turned off."""
    errors_deadletterqueue_group_enable: Annotated[bool, Spec()] = False
    """Whether share groups may use the topic as their dead-letter topic."""
    internal_segment_bytes: Annotated[int | None, Spec(internal=True)] = None
    """Overrides `segment.bytes` without its lower limit, for tests."""
