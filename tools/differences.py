"""Renders `docs/reference/differences.md`: the differences that the conformance tests allow, and those that no conversation shows."""

from __future__ import annotations

from typing import NamedTuple

from tests.conformance.differences import DIFFERENCES, Why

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
            "compaction and searches by time fail",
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
            "The first batch of a producer gets a temporary error, and the second one is under way",
            "refuses the second batch until the first one comes again, for at most a minute; a new leader can still append it",
            "can append the second batch; then the first one is lost (KAFKA-15591)",
            Why.LOSS,
        ),
        Other(
            "The cleaner removes all records of the last batch of a segment",
            "the empty batch stays, so that a start can tell compaction from a lost file; fetches skip it",
            "keeps such a batch only at the end of the cleaned part or of the log (KAFKA-20452)",
            Why.LOSS,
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
            Why.ALSO,
        ),
        Other(
            "The disk is full",
            "the broker hands its partitions over, serves reads of the others, and returns when there is room",
            "the broker stops",
            Why.HANG,
        ),
    ],
    "Where Tautolog keeps more records": [
        Other(
            "A leader has fewer committed records than a follower, for example after a restore from a snapshot",
            "the follower keeps them, and the leader loses its leadership",
            "the follower cuts its log",
            Why.LOSS,
        ),
        Other(
            "All replicas have crashed, for example in a power cut without `--fsync always`",
            "waits a limited time for their logs, and elects the most complete one",
            "elects the last known leader, and the others cut their logs to its end",
            Why.LOSS,
        ),
        Other(
            "A power cut has taken records below a committed offset",
            "with `--fsync interval`, OffsetFetch returns the offset at which the log has continued; it responds with "
            "COORDINATOR_LOAD_IN_PROGRESS for a limited time while the leader of a named partition is away",
            "returns the committed offset, so a consumer that does not validate it skips new records",
            Why.LOSS,
        ),
        Other(
            "A broker is killed, but its machine keeps running",
            "its replicas stay eligible leaders, because the kernel has all their writes",
            "they are no longer eligible, so the partition may wait for its last leader",
            Why.HANG,
        ),
        Other(
            "A machine loses its power",
            "by default, it has synced all but the last second; in a simulated test, all that it has acknowledged",
            "it has only the records that the kernel has written by itself",
            Why.LOSS,
        ),
        Other(
            "The only replica of a partition is restored from a snapshot",
            "the partition is offline if the metadata knows of newer records",
            "gives their offsets to new records",
            Why.LOSS,
        ),
        Other(
            "An unclean election",
            "elects the most complete live replica; consumers lose the other records, but they are set aside",
            "elects the first live replica, and deletes the other records",
            Why.LOSS,
        ),
        Other(
            "A start finds intact batches behind damage or a missing file",
            "sets them aside or repairs the log",
            "deletes them",
            Why.LOSS,
        ),
        Other(
            "The only replica of a partition has a new disk, or has lost its folder",
            "the partition is offline until the disk returns, or an operator gives it up",
            "serves an empty partition from offset 0",
            Why.LOSS,
        ),
        Other(
            "The clocks of all brokers jump ahead",
            "expiry continues after `clock.settle.ms`, which is 0 in a simulated test",
            "expiry continues at once",
            Why.LOSS,
        ),
        Other(
            "The clock of one broker is wrong",
            "[nothing expires on it](clocks-and-identity.md#clocks), and followers delete by time only after their leader",
            "each replica deletes by its own clock",
            Why.LOSS,
        ),
        Other(
            "Two clusters with one `cluster.id`, a cloned broker, or voters with older copies",
            "[are refused](clocks-and-identity.md#foundings), and health says why",
            "only a second broker with another directory is refused, while the first one runs",
            Why.LOSS,
        ),
    ],
    "Authentication": [
        Other(
            "Anonymous clients of a cluster with users", "need `allow.anonymous.listeners`", "are served", Why.SECURITY
        ),
        Other("The first user, if no client could connect afterwards", "POLICY_VIOLATION", "is created", Why.SECURITY),
        Other("PLAIN without users in `sasl.jaas.config`", "accepts the SCRAM users", "accepts nobody", Why.RELEASE),
        Other("A frame before authentication", "has at most 64 KB", "has at most 512 KB by default", Why.SECURITY),
        Other(
            "A changed file with a certificate", "is used at once", "is used after a change of the config", Why.RELEASE
        ),
        Other(
            "Rare attributes in a subject",
            "have a name, such as `emailAddress=`",
            "have a number and a hex value",
            Why.RELEASE,
        ),
    ],
    "Authorization and limits": [
        Other(
            "A request beyond one of the [limits](limits.md)",
            "refused as that page says",
            "has other limits, or none",
            Why.LIMIT,
        ),
        Other(
            "A permission ends while a fetch waits",
            "TOPIC_AUTHORIZATION_FAILED",
            "this fetch still gets records",
            Why.SECURITY,
        ),
        Other(
            "A peer without ClusterAction on the listener for nodes",
            "closes the connection",
            "checks each request",
            Why.SECURITY,
        ),
        Other(
            "A connection above `max.connections`, or one that would wait more than 5 seconds for a creation rate",
            "is closed",
            "waits without a limit",
            Why.HANG,
        ),
        Other("A host name in `max.connections.per.ip.overrides` or a quota", "is refused", "is resolved", Why.MISSING),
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
            "A request to describe groups or transactions names one twice",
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
        Other("A JoinGroup names one protocol twice", "counts it once", "refuses all other members", Why.HANG),
        Other(
            "A static member restarts in a full group",
            "gets its place back",
            "GROUP_MAX_SIZE_REACHED, so nobody reads its partitions until its old session ends",
            Why.HANG,
        ),
        Other(
            "A static member restarts with another subscription",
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
            "`offsets.retention.minutes` counts from now, as in a classic group",
            "counts from each commit, so a restart of all members can cost the offsets of quiet partitions",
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
            "refused, except for the assignors `range`, `roundrobin`, `sticky` and `cooperative-sticky`",
            "refused (KAFKA-18134)",
            Why.RELEASE,
        ),
        Other(
            "A record in `__consumer_offsets` has a later version",
            "reads the fields that it knows (KIP-915)",
            "refuses the record (KAFKA-18672)",
            Why.RELEASE,
        ),
    ],
    "Share groups": [
        Other(
            "A topic is created after the group has subscribed to its name, or is created again",
            "the group begins at offset 0, as in an added partition; it remembers 100 names of missing topics",
            "`share.auto.offset.reset` decides, so `latest` can skip the first records",
            Why.LOSS,
        ),
        Other(
            "WriteShareGroupState with a later epoch",
            "refuses a later state epoch, and stores a later leader epoch",
            "accepts the write, and keeps both epochs (KAFKA-19456)",
            Why.GUARANTEE,
        ),
        Other(
            "Topic `__share_group_state`",
            "is compacted",
            "is not compacted; old records are deleted in another way",
            Why.RELEASE,
        ),
        Other(
            "ShareFetch names an unknown topic id",
            "UNKNOWN_TOPIC_ID for this topic",
            "UNKNOWN_SERVER_ERROR for this request and all later ones of the session",
            Why.HANG,
        ),
        Other(
            "The dead-letter topic is not available",
            "tries until the dead letter is written; the start offset waits",
            "tries at most five times, and then archives the record without a dead letter",
            Why.LOSS,
        ),
        Other(
            "The dead-letter topic refuses the timestamp, because the clocks of two brokers differ",
            "tries until the dead letter is written; the start offset waits",
            "archives the record without a dead letter",
            Why.LOSS,
        ),
        Other("ShareFetch with an unknown acquire mode", "acquires whole batches", "UNKNOWN_SERVER_ERROR", Why.INVALID),
    ],
    "Streams groups": [
        Other(
            "The assignor `sticky`",
            "has the same goals, but can choose other tasks for a member",
            "has its own order",
            Why.MISSING,
        ),
        Other(
            "`streams.rack.aware.assignment.tags`",
            "standby tasks prefer members with other values of the tags",
            "only reports missing tags",
            Why.RELEASE,
        ),
        Other(
            "A heartbeat has an old epoch or old tasks, because a response was lost",
            "sends the assignment again",
            "sends it only if it changes again",
            Why.HANG,
        ),
        Other(
            "A member commits with its current epoch for a task that it does not have",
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
            "A request of a node with a quorum epoch of 2^30 or more that is not the next one",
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
            "serves the local records, returns KAFKA_STORAGE_ERROR for the others, and health says why",
            "does not start (KAFKA-15267)",
            Why.HANG,
        ),
        Other("Metadata 12-13 for a topic without name and id", "INVALID_REQUEST", "UNKNOWN_SERVER_ERROR", Why.INVALID),
        Other(
            "DescribeConfigs has more than four equal entries", "describes four of them", "describes each", Why.LIMIT
        ),
        Other("AlterConfigs names a resource twice", "INVALID_REQUEST", "never responds", Why.HANG),
        Other(
            "A new number of threads in a dynamic config",
            "is accepted",
            "must be between half and twice the old number",
            Why.RELEASE,
        ),
        Other(
            "The process of a leader is killed",
            "Metadata waits up to one second for the next leader, and lists the killed broker for 3 more seconds, because librdkafka then finds the new leader sooner",
            "names the killed leader until its session ends, 9 seconds by default",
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
            "the broker registers again at once",
            "the broker serves no partition until its next start",
            Why.HANG,
        ),
        Other("Broker loggers", "one, named `root`", "one for each class", Why.MISSING),
    ],
}
"""Heading -> differences."""

HEAD = """# Differences from Apache Kafka

This page lists the cases in which Tautolog responds differently from Apache Kafka 4.4.0. [Compatibility](compatibility.md) lists the
features that are missing, and the last section here has the details that are [not built](#not-built).

The column "why" gives the reason for a difference: Kafka loses data, hangs or stops there, or the difference protects security, a proved guarantee,
a limit, or the users of earlier releases of Tautolog.

The tables leave out two kinds of differences, which matter only to a program that expects one exact response:

- An invalid request, such as a batch with an unknown codec, can get a specific error where Kafka returns UNKNOWN_SERVER_ERROR.
- While a coordinator loads, a leader changes or a topic is deleted, a request can get another retriable error than in Kafka, or succeed.

`python -m tools` generates the page from `tools/differences.py` and `tests/conformance/differences.py`, which have each such case.
"""

RECORDED = """
## Other differences

The tests repeat conversations that were recorded with Apache Kafka, and find these differences.
"""

WITHOUT_ROW = (Why.INVALID, Why.ALSO, Why.MISSING)
"""A correct client does not notice the first two, and the last one has a section of its own."""

NOT_BUILT = """
## Not built

Tautolog lacks these details of Kafka. They have none of the reasons above.
"""


def render() -> str:
    """Return the page."""
    parts, columns = [HEAD], ("case", "Tautolog", "Apache Kafka")
    for heading, others in OTHERS.items():
        parts += [f"## {heading}", table((*columns, "why"), [one for one in others if one.why not in WITHOUT_ROW])]
    rows = dict.fromkeys((one.reason, one.why) for one in DIFFERENCES if one.why not in WITHOUT_ROW)
    parts += [RECORDED, table(("difference", "why"), list(rows))]
    missing = [one[:3] for others in OTHERS.values() for one in others if one.why is Why.MISSING]
    reasons = dict.fromkeys(f"- {one.reason}" for one in DIFFERENCES if one.why is Why.MISSING)
    parts += [NOT_BUILT, table(columns, missing), "\n".join(reasons)]
    return "\n\n".join(part.strip() for part in parts) + "\n"
