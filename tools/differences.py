"""Renders `docs/reference/differences.md`: the differences that the conformance tests allow, and those that no conversation shows."""

from __future__ import annotations

from typing import NamedTuple

from tests.conformance.differences import DIFFERENCES, Why

from tautolog.testing.conformance.compare.allowed import ALLOWED, Status
from tools.markdown import table


class Other(NamedTuple):
    """A difference that no conversation shows, in most cases because Apache Kafka does not answer."""

    case: str
    tautolog: str
    kafka: str
    why: Why


OTHERS: dict[str, list[Other]] = {
    "Records": [
        Other(
            "A compressed batch above 8 KiB with a plausible header",
            "stored without reading its records",
            "reads all records",
            Why.INVALID,
        ),
        Other("`flush.ms` without `log.flush.scheduler.interval.ms`", "works", "needs both", Why.LOSS),
        Other(
            "Records inside a compressed batch",
            "are validated if the topic is compacted",
            "are always validated",
            Why.INVALID,
        ),
        Other(
            "A stored record is larger than `max.decompressed.message.bytes`",
            "the config limits only new records",
            "compaction and timestamp lookups fail",
            Why.HANG,
        ),
        Other(
            "Tombstones and transaction markers, while a replica is not in sync",
            "stay until it is in sync again, so that it cannot miss them",
            "are removed after `delete.retention.ms`",
            Why.LOSS,
        ),
        Other("Produce without records (null)", "INVALID_RECORD", "never responds", Why.HANG),
        Other(
            "One partition twice in a Produce request", "appends both batches", "appends only the second one", Why.LOSS
        ),
        Other(
            "A producer's first batch gets a retriable error while its second batch is in flight",
            "rejects the second batch until the first is retried, for at most a minute; a new leader can still append the second batch",
            "can append the second batch; then the first one is lost (KAFKA-15591)",
            Why.LOSS,
        ),
        Other(
            "The cleaner removes all records from a segment's last batch",
            "the empty batch stays, so that startup recovery can tell compaction from a lost file; fetches skip it",
            "keeps such a batch only at the end of the cleaned part or of the log (KAFKA-20452)",
            Why.LOSS,
        ),
        Other(
            "The cleaner removes all records from the first batch of a leader epoch",
            "the empty batch, or the marker, stays, so that a new replica learns where the epoch begins; fetches skip the empty batch",
            "removes it",
            Why.GUARANTEE,
        ),
        Other(
            "A fetch needs the object store for several partitions",
            "responds when the first records arrive; the next fetch gets the others",
            "waits for all of them (KAFKA-14915)",
            Why.HANG,
        ),
        Other(
            "Fetch, at the size limit",
            "ends with a whole batch",
            "cuts the last batch, and clients drop the rest",
            Why.HARMLESS,
        ),
        Other(
            "The disk is full",
            "the broker hands its partitions over, serves reads for those that it keeps, and rejoins when space is available",
            "the broker stops",
            Why.HANG,
        ),
    ],
    "Where Tautolog keeps more records": [
        Other("`default.replication.factor` is not set", "3, or the number of brokers if that is less", "1", Why.LOSS),
        Other("`min.insync.replicas` is not set", "2 for three or more replicas, and else 1", "1", Why.LOSS),
        Other(
            "A leader has fewer committed records than a follower, for example after a restore from a snapshot",
            "the follower keeps them, and the leader loses its leadership",
            "the follower truncates its log",
            Why.LOSS,
        ),
        Other(
            "All replicas have crashed, for example in a power cut",
            "waits a limited time for their logs, and elects the most complete one",
            "elects the last known leader, and the other replicas truncate their logs to match",
            Why.LOSS,
        ),
        Other(
            "Records below a committed offset are lost in a power cut",
            "OffsetFetch returns the offset at which the log resumed; an offset that no "
            "leader has checked gets a leader epoch, even if its commit had none",
            "returns the committed offset, so a consumer that does not validate it skips new records",
            Why.LOSS,
        ),
        Other(
            "The cluster knows that such a loss is possible, and the partition's leader is offline",
            "OffsetFetch returns COORDINATOR_LOAD_IN_PROGRESS for "
            "[a limited time](power-cuts.md#make-consumers-wait-for-an-absent-leader)",
            "returns the committed offset",
            Why.LOSS,
        ),
        Other(
            "A broker is killed, but its machine keeps running",
            "its replicas stay eligible leaders, because the kernel has all their writes",
            "they are no longer eligible, so the partition may wait for its last leader",
            Why.HANG,
        ),
        Other(
            "A machine loses power",
            "by default, it has synced everything that it has acknowledged",
            "it has only the records that the kernel has flushed on its own",
            Why.LOSS,
        ),
        Other(
            "The sole replica of a partition is restored from a snapshot",
            "the partition is offline if the metadata knows of newer records",
            "reuses their offsets for new records",
            Why.LOSS,
        ),
        Other(
            "An unclean election",
            "elects the most complete live replica; consumers lose the other records, but they are set aside",
            "elects the first live replica, and deletes the other records",
            Why.LOSS,
        ),
        Other(
            "Startup recovery finds intact batches after corrupt data or a missing file",
            "sets them aside or repairs the log",
            "deletes them",
            Why.LOSS,
        ),
        Other(
            "The sole replica of a partition has a new disk, or has lost its directory",
            "the partition is offline until the disk returns, or an operator gives it up",
            "serves an empty partition from offset 0",
            Why.LOSS,
        ),
        Other(
            "The clocks of all brokers jump ahead, or the brokers start after more than an hour",
            "expiry continues after `clock.settle.ms`, which is 0 in a simulated test; a jump of over three days "
            "counts only when [an operator confirms it](full-and-stalled-disks.md#clocks)",
            "expiry continues immediately",
            Why.LOSS,
        ),
        Other(
            "One broker's clock is wrong",
            "[nothing expires on it](full-and-stalled-disks.md#clocks), and followers apply time-based retention only after their leader does",
            "each replica deletes according to its own clock",
            Why.LOSS,
        ),
        Other(
            "Two clusters with the same `cluster.id`, a cloned broker, or voters with older copies",
            "[are rejected](../how-to/replace-a-disk.md#a-cluster-bootstrapped-twice), and `cluster health` reports why",
            "only a second broker with a different directory is rejected, while the first is running",
            Why.LOSS,
        ),
    ],
    "Authentication": [
        Other(
            "Anonymous clients of a cluster with users", "need `allow.anonymous.listeners`", "are served", Why.SECURITY
        ),
        Other(
            "Creating the first user, if no client could connect afterwards",
            "POLICY_VIOLATION",
            "succeeds",
            Why.SECURITY,
        ),
        Other(
            "PLAIN without users in `sasl.jaas.config`",
            "accepts the SCRAM users, so that no file needs their passwords",
            "accepts nobody",
            Why.SECURITY,
        ),
        Other("A frame before authentication", "is limited to 64 KB", "is limited to 512 KB by default", Why.SECURITY),
        Other("A changed certificate file", "is used immediately", "is used after a config change", Why.SECURITY),
        Other(
            "Rare attributes in a certificate subject",
            "have a name, such as `emailAddress=`; deny ACLs work in both spellings",
            "have a number and a hex value",
            Why.STORED,
        ),
    ],
    "Authorization and limits": [
        Other(
            "A request that exceeds one of the [limits](limits.md)",
            "rejected as described on that page",
            "has different limits, or none",
            Why.LIMIT,
        ),
        Other(
            "A permission is revoked while a fetch is waiting",
            "TOPIC_AUTHORIZATION_FAILED",
            "this fetch still gets records",
            Why.SECURITY,
        ),
        Other(
            "Members with the same regular expression may describe different topics",
            "each member gets only those that it may describe, from its next heartbeat on",
            "the permissions of one member decide for all, so the group can lose a topic",
            Why.SECURITY,
        ),
        Other(
            "A peer without ClusterAction on the controller listener",
            "closes the connection",
            "checks each request",
            Why.SECURITY,
        ),
        Other(
            "A connection above `max.connections`, or one that would wait more than 5 seconds because of a connection rate limit",
            "is closed",
            "waits indefinitely",
            Why.HANG,
        ),
        Other(
            "A host name in `max.connections.per.ip.overrides` or a quota", "is rejected", "is resolved", Why.MISSING
        ),
        Other("`controller_mutation_rate` for a client id", "INVALID_REQUEST", "applies", Why.MISSING),
        Other(
            "An old request version above `controller_mutation_rate`",
            "THROTTLING_QUOTA_EXCEEDED",
            "is delayed",
            Why.LIMIT,
        ),
    ],
    "Consumer groups": [
        Other(
            "A request to describe groups or transactions lists the same one twice",
            "one result",
            "one for each entry",
            Why.LIMIT,
        ),
        Other(
            "The first FindCoordinator",
            "creates the offsets topic, then responds",
            "COORDINATOR_NOT_AVAILABLE until the topic exists",
            Why.ALSO,
        ),
        Other(
            "A member sends a second JoinGroup or SyncGroup, or leaves",
            "the first request gets an error",
            "the first request gets no response",
            Why.HANG,
        ),
        Other("A JoinGroup names one protocol twice", "counts it once", "rejects all other members", Why.HANG),
        Other(
            "A static member restarts in a full group",
            "gets its place back",
            "GROUP_MAX_SIZE_REACHED, so nobody reads its partitions until its old session expires",
            Why.HANG,
        ),
        Other(
            "A static member restarts with a different subscription",
            "the offsets of its new topics stay",
            "they can expire or be deleted until the next rebalance",
            Why.LOSS,
        ),
        Other(
            "A member id from MEMBER_ID_REQUIRED together with an instance id",
            "UNKNOWN_MEMBER_ID",
            "UNKNOWN_SERVER_ERROR",
            Why.INVALID,
        ),
        Other(
            "A member subscribes with a new regular expression",
            "the next heartbeat finds the topics",
            "a thread finds the topics in the background",
            Why.ALSO,
        ),
        Other(
            "A member subscribes with a regular expression, but the package `google-re2` is not installed",
            "INVALID_REGULAR_EXPRESSION",
            "cannot happen",
            Why.MISSING,
        ),
        Other(
            "An offset or a group cannot be written",
            "COORDINATOR_NOT_AVAILABLE, so clients retry",
            "the broker stops",
            Why.HANG,
        ),
        Other(
            "The last member of a consumer or streams group leaves",
            "`offsets.retention.minutes` counts from that moment, as in a classic group",
            "counts from each commit, so a restart of all members can lose the offsets of idle partitions",
            Why.LOSS,
        ),
        Other(
            "A classic group becomes a consumer group",
            "always computes a target assignment; no member loses a partition before it has revoked it",
            "computes none if a static member only changes its protocol (KAFKA-18687)",
            Why.GUARANTEE,
        ),
        Other(
            "A classic group would become a consumer group, but an assignment has user data",
            "rejected, except for the assignors `range`, `roundrobin`, `sticky` and `cooperative-sticky`",
            "rejected (KAFKA-18134)",
            Why.MORE,
        ),
        Other(
            "A record in `__consumer_offsets` has a later version",
            "reads the fields that it knows (KIP-915)",
            "rejects the record (KAFKA-18672)",
            Why.STORED,
        ),
    ],
    "Share groups": [
        Other(
            "A topic is created after a share group has subscribed to its name, or is recreated",
            "the group starts at offset 0, as for an added partition; it remembers up to 100 missing topic names",
            "`share.auto.offset.reset` decides, so `latest` can skip the first records",
            Why.LOSS,
        ),
        Other(
            "WriteShareGroupState with a later epoch",
            "rejects a later state epoch, and stores a later leader epoch",
            "accepts the write, and keeps both epochs (KAFKA-19456)",
            Why.GUARANTEE,
        ),
        Other(
            "Topic `__share_group_state`",
            "is compacted",
            "is not compacted; old records are deleted in another way",
            Why.STORED,
        ),
        Other(
            "A share session has the old id of a recreated topic",
            "UNKNOWN_TOPIC_ID for this topic",
            "UNKNOWN_SERVER_ERROR for this request and all later ones in the session",
            Why.HANG,
        ),
        Other(
            "A share group's dead-letter topic is not available",
            "retries until the dead letter is written; the start offset does not advance",
            "tries at most five times, and then archives the record without a dead letter",
            Why.LOSS,
        ),
        Other(
            "A share group's dead-letter topic rejects the timestamp, because the clocks of two brokers differ",
            "retries until the dead letter is written; the start offset does not advance",
            "archives the record without a dead letter",
            Why.LOSS,
        ),
        Other("ShareFetch with an unknown acquire mode", "acquires whole batches", "UNKNOWN_SERVER_ERROR", Why.INVALID),
    ],
    "Streams groups": [
        Other(
            "The `sticky` assignor of streams groups",
            "has the same goals, but can choose different tasks for a member",
            "has its own order",
            Why.MISSING,
        ),
        Other(
            "`streams.rack.aware.assignment.tags`",
            "standby tasks prefer members with different tag values",
            "only reports missing tags",
            Why.MORE,
        ),
        Other(
            "A heartbeat in a streams group has an old epoch or old tasks, because a response was lost",
            "sends the assignment again",
            "sends it only if it changes again",
            Why.HANG,
        ),
        Other(
            "A member of a streams group commits with its current epoch for a task that it does not own",
            "UNKNOWN_MEMBER_ID",
            "accepts the commit",
            Why.GUARANTEE,
        ),
        Other(
            "Several subtopologies write one repartition topic",
            "the largest one decides the number of partitions",
            "one of them decides it",
            Why.ALSO,
        ),
    ],
    "Administration": [
        Other(
            "A node sends a quorum epoch that is 2^30 or more and is not the next epoch",
            "INVALID_REQUEST",
            "has no such limit",
            Why.SECURITY,
        ),
        Other(
            "CreatePartitions with more than 10,000 partitions",
            "POLICY_VIOLATION",
            "does not respond for minutes",
            Why.HANG,
        ),
        Other(
            "A broker with tiered partitions starts without an object store",
            "serves the local records, returns KAFKA_STORAGE_ERROR for the others, and `cluster health` reports why",
            "does not start (KAFKA-15267)",
            Why.HANG,
        ),
        Other("Metadata 12-13 for a topic without name and id", "INVALID_REQUEST", "UNKNOWN_SERVER_ERROR", Why.INVALID),
        Other(
            "DescribeConfigs has more than four identical entries",
            "describes four of them",
            "describes each",
            Why.LIMIT,
        ),
        Other(
            "A reassignment replaces a running one, and keeps a replica that the first one removes",
            "keeps that replica",
            "can still [remove it](../how-to/test-a-broker.md#findings)",
            Why.LOSS,
        ),
        Other(
            "A reassignment replaces a running one, and goes back to the original replicas",
            "ends at once",
            "[never ends](../how-to/test-a-broker.md#findings) until it is cancelled",
            Why.HANG,
        ),
        Other(
            "A reassignment names only brokers that are fenced or shutting down",
            "INVALID_REPLICA_ASSIGNMENT, as for a new topic",
            "accepts it, and the move waits until they return",
            Why.HANG,
        ),
        Other("AlterConfigs names a resource twice", "INVALID_REQUEST", "never responds", Why.HANG),
        Other(
            "A new thread count in a dynamic config",
            "is accepted, and has no effect",
            "must be between half and twice the old number",
            Why.HARMLESS,
        ),
        Other(
            "A leader's process is killed",
            "Metadata waits up to one second for the next leader, and lists the killed broker for 3 more seconds, because librdkafka then finds the new leader sooner",
            "names the killed leader until its session expires, 9 seconds by default",
            Why.HANG,
        ),
        Other(
            "UpdateFeatures sets `transaction.version` or `eligible.leader.replicas.version` to 0, or lowers `metadata.version` from 31 to 30",
            "INVALID_UPDATE_VERSION",
            "lowers it, if the request permits this",
            Why.MISSING,
        ),
        Other(
            "UnregisterController for a voter",
            "INVALID_REQUEST: RemoveRaftVoter also unregisters it",
            "unregisters it, unless it is active",
            Why.MISSING,
        ),
        Other(
            "UnregisterBroker for a running broker",
            "the broker registers again immediately",
            "the broker serves no partitions until it restarts",
            Why.HANG,
        ),
        Other("Broker loggers", "one, named `root`", "one for each class", Why.MISSING),
        Other(
            "An unknown name in a broker's file, such as a topic's `retention.bytes`",
            "does not start, and names the config that was meant",
            "ignores it",
            Why.LOSS,
        ),
        Other(
            "`group.coordinator.rebalance.protocols` without `streams`",
            "warns, and serves streams groups; `streams.version=0` switches them off",
            "switches them off",
            Why.MISSING,
        ),
    ],
    "Details": [
        Other("The first epoch of a member with a regular expression", "2", "1", Why.HARMLESS),
        Other("The first producer id", "is above 0", "0", Why.HARMLESS),
        Other("A reassignment keeps a replica on a cordoned broker", "is accepted", "is rejected", Why.HARMLESS),
        Other(
            "A keystore password changes together with other configs", "is accepted", "can be rejected", Why.HARMLESS
        ),
        Other("A cordon is sent to a controller", "INVALID_REQUEST", "INVALID_CONFIG", Why.HARMLESS),
        Other(
            "An internal config of Kafka is set in a broker's file",
            "DescribeConfigs leaves it out",
            "lists it",
            Why.HARMLESS,
        ),
        Other(
            "`producer.id.expiration.check.interval.ms`",
            "has no effect; `log.retention.check.interval.ms` applies",
            "applies",
            Why.HARMLESS,
        ),
        Other("`kraft.version`", "is always 1, so voters have directory ids", "is 0 with static voters", Why.HARMLESS),
        Other(
            "DescribeClientQuotas filters by an IP address and a user or client id",
            "finds nothing",
            "INVALID_REQUEST",
            Why.HARMLESS,
        ),
        Other(
            "A heartbeat without a member id, while its feature is off",
            "INVALID_REQUEST",
            "UNSUPPORTED_VERSION",
            Why.HARMLESS,
        ),
        Other(
            "A static member restarts with the classic protocol, and its group becomes a classic one",
            "the group rebalances",
            "does not if the assignment is current",
            Why.HARMLESS,
        ),
        Other("The synonyms of a group config", "lack its default", "have it", Why.HARMLESS),
        Other("Metadata version 0, and a replica is down", "lists it", "REPLICA_NOT_AVAILABLE", Why.HARMLESS),
        Other("The error of a group in OffsetFetch", "is repeated in each partition", "stands once", Why.HARMLESS),
        Other("The member id in a refused JoinGroup", "that of the request", "can be empty", Why.HARMLESS),
        Other("ApiVersions on the controller listener", "also lists the APIs of brokers", "does not", Why.HARMLESS),
        Other(
            "Produce with the zero topic id and no permission",
            "TOPIC_AUTHORIZATION_FAILED",
            "UNKNOWN_TOPIC_ID",
            Why.HARMLESS,
        ),
    ],
}
"""By subject. The page groups them by reason."""

UNUSUAL = {
    "Produce without records (null)",
    "One partition twice in a Produce request",
    "The cleaner removes all records from a segment's last batch",
    "The cleaner removes all records from the first batch of a leader epoch",
    "A request to describe groups or transactions lists the same one twice",
    "A JoinGroup names one protocol twice",
    "A record in `__consumer_offsets` has a later version",
    "WriteShareGroupState with a later epoch",
    "A node sends a quorum epoch that is 2^30 or more and is not the next epoch",
    "DescribeConfigs has more than four identical entries",
    "AlterConfigs names a resource twice",
}
"""The page leaves out these cases, because no ordinary client or operator meets them."""

HEAD = """# Differences from Apache Kafka

If a program works with Apache Kafka 4.4.0 and not with Tautolog, or the reverse, look for its case here. Missing
details are under [Not built](#not-built), and missing features in [Compatibility](compatibility.md#features).

The page leaves out requests that no client library sends, and details of stored logs. It also leaves out that a request
can succeed or get another retriable error where Kafka returns one. `python -m tools` generates it from
`tools/differences.py`, `tests/conformance/differences.py` and `tautolog.testing.conformance.compare.allowed`,
which have those cases too.
"""

BUGS = """
## Bugs of Apache Kafka

`tautolog test-broker --compare` finds these in Kafka, and they fail no broker. Tautolog has none of them. `examples/found_bugs/`
reproduces those of the fenced producer and of the late batch with the Java client.
"""

HEADINGS = {
    Why.LOSS: "Where Tautolog keeps more records",
    Why.HANG: "Where Kafka hangs or stops",
    Why.GUARANTEE: "For a proved guarantee",
    Why.SECURITY: "For security",
    Why.LIMIT: "Limits",
    Why.STORED: "For stored data and ACLs",
    Why.MORE: "Where Tautolog does what Kafka refuses or ignores",
    Why.MISSING: "Not built",
    Why.HARMLESS: "Harmless details",
}
"""A correct client does not notice the differences that have another reason."""

COLUMNS = ("case", "Tautolog", "Apache Kafka")


def _recorded(why: Why) -> str:
    """A list of the differences in recorded conversations that have this reason."""
    return "\n".join(dict.fromkeys(f"- {difference.reason}" for difference in DIFFERENCES if difference.why is why))


def render() -> str:
    """Return the page."""
    others = [other for of_subject in OTHERS.values() for other in of_subject]
    assert {other.case for other in others} >= UNUSUAL, "a case was reworded"
    bugs = "\n".join(f"- {entry.reason}" for entry in ALLOWED if entry.status == Status.BUG)
    parts = [HEAD, BUGS, bugs]
    for why, heading in HEADINGS.items():
        rows = [other[:3] for other in others if other.why is why and other.case not in UNUSUAL]
        parts += [f"## {heading}", table(COLUMNS, rows), _recorded(why)]
    return "\n\n".join(part.strip() for part in parts if part) + "\n"
