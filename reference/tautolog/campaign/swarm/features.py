"""The features that a seed of `swarm` can have, and the mix that it draws.

A seed has only some of the features, for two reasons. A run is short, so it can do little of each. And one feature can hide the bug
of another: a producer that writes all the time repairs a high watermark that is stuck.

Many bugs need three features and a busy log, and independent draws would rarely give that. So most seeds have a focus: a subject whose
features are likely, whose clients are busy, and whose faults come first.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import StrEnum
from typing import Final, NamedTuple

import attrs

from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Choices


class Feature(StrEnum):
    """Something that the clients or the brokers of a run do. Each run has a producer."""

    READER = "reader"
    """A consumer without a group."""
    CLASSIC_GROUP = "classic-group"
    CONSUMER_GROUP = "consumer-group"
    MIXED_GROUP = "mixed-group"
    """At each start, a member chooses the classic protocol or that of KIP-848."""
    STREAMS_GROUP = "streams-group"
    SHARE_GROUP = "share-group"
    TRANSACTIONS = "transactions"
    EARLY_ABORTS = "early-aborts"
    """Right after a transaction, a producer begins the next one and aborts it before its first record has left."""
    COPYING = "copying"
    """A group copies records exactly once, with offsets in its transactions."""
    COMPACTION = "compaction"
    """The workload's topics are compacted, and one of them gets records that replace each other."""
    RETENTION = "retention"
    """A topic loses its old records, by time, by size and by DeleteRecords."""
    TIERED_STORAGE = "tiered-storage"
    """The workload's topics move their records to an object store, which has faults. With `compaction`, `audit` stays local."""
    REASSIGNMENT = "reassignment"
    SPREADING = "spreading"
    """Topics are created while a broker is away, the controller moves their replicas back, and brokers are cordoned."""
    DAMAGE = "damage"
    """Old batches change on the disks, and the brokers check their logs in the background."""
    ADMIN = "admin"
    """Operators send admin requests."""
    LOGINS = "logins"
    """Clients log in with SASL, and need ACLs."""
    QUOTAS = "quotas"
    RACKS = "racks"
    """Brokers have racks, and consumers read from a follower in their own."""
    RESTLESS_MEMBERS = "restless-members"
    """Members leave cleanly and change their subscriptions. Some choose assignors and use regular expressions."""
    ODD_BATCHES = "odd-batches"
    """Producers compress, add headers, and send timestamps that are out of order."""
    OLD_VERSIONS = "old-versions"
    GROUP_EXPIRY = "group-expiry"
    """Offsets and groups expire."""
    PRODUCER_EXPIRY = "producer-expiry"
    """Transactional ids and producer ids expire."""
    SMALL_LIMITS = "small-limits"
    """The limits that are no configs are tiny, so slices are short and epochs run out."""
    LATE_SYNCS = "late-syncs"
    """The brokers answer before they have synced, as Apache Kafka does. Only replicas protect the records."""
    LIVENESS = "liveness"
    """Some faults never end, and the rest of the cluster must make progress."""
    NEW_DISKS = "new-disks"
    """The disks of the brokers are replaced in turn, and no operator helps."""
    BOOTSTRAP_SERVERS = "bootstrap-servers"
    """A broker with an empty disk asks the others for its cluster, instead of reading the voters in its configs."""
    IDLE_CONSUMERS = "idle-consumers"
    """Consumers without fetch sessions wait at the ends of all partitions, so their fetches take the short path."""


_PER_MILLION: Final = {
    Feature.READER: 250_000,
    Feature.CLASSIC_GROUP: 300_000,
    Feature.CONSUMER_GROUP: 200_000,
    Feature.MIXED_GROUP: 120_000,
    Feature.STREAMS_GROUP: 120_000,
    Feature.SHARE_GROUP: 200_000,
    Feature.TRANSACTIONS: 400_000,
    Feature.EARLY_ABORTS: 500_000,
    Feature.COPYING: 200_000,
    Feature.COMPACTION: 450_000,
    Feature.RETENTION: 350_000,
    Feature.TIERED_STORAGE: 300_000,
    Feature.REASSIGNMENT: 250_000,
    Feature.SPREADING: 200_000,
    Feature.DAMAGE: 350_000,
    Feature.ADMIN: 400_000,
    Feature.LOGINS: 150_000,
    Feature.QUOTAS: 80_000,
    Feature.RACKS: 150_000,
    Feature.RESTLESS_MEMBERS: 350_000,
    Feature.ODD_BATCHES: 350_000,
    Feature.OLD_VERSIONS: 300_000,
    Feature.GROUP_EXPIRY: 200_000,
    Feature.PRODUCER_EXPIRY: 150_000,
    Feature.SMALL_LIMITS: 400_000,
    Feature.LATE_SYNCS: 250_000,
    Feature.LIVENESS: 300_000,
    Feature.NEW_DISKS: 150_000,
    Feature.BOOTSTRAP_SERVERS: 300_000,
    Feature.IDLE_CONSUMERS: 400_000,
}
"""How many seeds without a focus have each feature."""
_SLOW_LINKS_PER_MILLION: Final = 100_000
"""How many of a million seeds have slow links. Slow links are no feature, because each pair of features must meet, and
a quota or a login may rightly delay a quick client."""


class Focus(StrEnum):
    """The subject on which a seed spends its time."""

    ANY = "any"
    LOGS = "logs"
    GROUPS = "groups"
    REPLICATION = "replication"
    QUORUM = "quorum"
    ADMIN = "admin"
    MOVES = "moves"
    """The brokers mostly stay up. Leaders move all the time, and single messages are late, while producers and consumers work."""
    HEALING = "healing"
    """The faults go beyond the guarantees (`tautolog.campaign.healing`). The profile says how many seeds have this focus."""
    BLACKOUT = "blackout"
    """The power fails with `--fsync interval`, also on all brokers (`tautolog.campaign.blackouts`). The profile says how often."""
    ABSENCES = "absences"
    """Logs are deleted and compacted while a replica is away, and that replica then wins an unclean election."""


_FOCUSES: Final = (
    *(focus for focus in Focus if focus not in {Focus.HEALING, Focus.BLACKOUT, Focus.ABSENCES}),
    Focus.LOGS,
    Focus.GROUPS,
)
"""A focus with more code comes more often."""


class _Odds(NamedTuple):
    """How a focus draws. A feature that is not in `percent` has its usual probability, divided by `rarer`."""

    brokers: tuple[int, ...]
    percent: Mapping[Feature, int]
    rarer: int = 5


# A run with one broker costs a third of a run with three, and finds the bugs of logs and coordinators as well.
_ODDS: Final = {
    Focus.ANY: _Odds((3, 3, 3, 3, 3, 3, 1, 1, 1, 4, 2, 5), {}, rarer=1),
    Focus.LOGS: _Odds(
        (1, 1, 1, 1, 2),
        {
            Feature.TRANSACTIONS: 85, Feature.RETENTION: 70, Feature.COMPACTION: 60, Feature.READER: 40,
            Feature.ODD_BATCHES: 40, Feature.SMALL_LIMITS: 50, Feature.PRODUCER_EXPIRY: 25, Feature.LIVENESS: 25,
            Feature.TIERED_STORAGE: 25, Feature.EARLY_ABORTS: 30, Feature.IDLE_CONSUMERS: 50,
        },
    ),
    Focus.GROUPS: _Odds(
        (1, 1, 1, 3),
        {
            Feature.CLASSIC_GROUP: 45, Feature.CONSUMER_GROUP: 35, Feature.MIXED_GROUP: 25, Feature.STREAMS_GROUP: 25,
            Feature.SHARE_GROUP: 30, Feature.COPYING: 35, Feature.RESTLESS_MEMBERS: 60, Feature.GROUP_EXPIRY: 45,
            Feature.COMPACTION: 40, Feature.ADMIN: 35, Feature.LIVENESS: 40, Feature.SMALL_LIMITS: 40,
            Feature.OLD_VERSIONS: 25, Feature.REASSIGNMENT: 70,
        },
    ),
    Focus.REPLICATION: _Odds(
        (3, 3, 3, 3, 4),
        {
            Feature.RETENTION: 35, Feature.REASSIGNMENT: 30, Feature.LATE_SYNCS: 45, Feature.TRANSACTIONS: 25,
            Feature.SMALL_LIMITS: 25, Feature.LIVENESS: 25, Feature.SPREADING: 20, Feature.TIERED_STORAGE: 40,
            Feature.EARLY_ABORTS: 50, Feature.IDLE_CONSUMERS: 30,
        },
    ),
    Focus.ABSENCES: _Odds(
        (3,),
        {
            Feature.RETENTION: 100, Feature.COMPACTION: 70, Feature.TRANSACTIONS: 30, Feature.TIERED_STORAGE: 15,
            Feature.SMALL_LIMITS: 25, Feature.LATE_SYNCS: 20, Feature.IDLE_CONSUMERS: 50,
        },
        rarer=20,
    ),
    Focus.MOVES: _Odds(
        (3,),
        {Feature.LATE_SYNCS: 35, Feature.SMALL_LIMITS: 25, Feature.RACKS: 15, Feature.IDLE_CONSUMERS: 30},
        rarer=20,
    ),
    Focus.QUORUM: _Odds(
        (3, 3, 3, 4, 5, 2),
        {
            Feature.ADMIN: 75, Feature.REASSIGNMENT: 40, Feature.SMALL_LIMITS: 40, Feature.LIVENESS: 25,
            Feature.SPREADING: 25, Feature.NEW_DISKS: 35, Feature.BOOTSTRAP_SERVERS: 45,
        },
        rarer=10,
    ),
    Focus.HEALING: _Odds(
        (*[3] * 12, 1, 2, 4, 5),
        {
            Feature.DAMAGE: 30, Feature.LATE_SYNCS: 35, Feature.BOOTSTRAP_SERVERS: 40, Feature.SMALL_LIMITS: 15,
            Feature.REASSIGNMENT: 12, Feature.TRANSACTIONS: 22, Feature.CLASSIC_GROUP: 8, Feature.READER: 5,
        },
        rarer=1_000_000,
    ),
    Focus.BLACKOUT: _Odds(
        (1, 1, 1, 1, 1, 3, 3, 2),
        {
            Feature.TRANSACTIONS: 55, Feature.COPYING: 40, Feature.CLASSIC_GROUP: 45, Feature.CONSUMER_GROUP: 30,
            Feature.SHARE_GROUP: 25, Feature.COMPACTION: 25, Feature.RETENTION: 15, Feature.TIERED_STORAGE: 15,
            Feature.SMALL_LIMITS: 25, Feature.OLD_VERSIONS: 20, Feature.EARLY_ABORTS: 30, Feature.STREAMS_GROUP: 5,
            Feature.REASSIGNMENT: 10,
        },
        rarer=1_000_000,
    ),
    Focus.ADMIN: _Odds(
        (1, 1, 3),
        {
            Feature.ADMIN: 100, Feature.LOGINS: 45, Feature.QUOTAS: 25, Feature.SMALL_LIMITS: 40, Feature.GROUP_EXPIRY: 20,
            Feature.IDLE_CONSUMERS: 30,
        },
        rarer=3,
    ),
}  # fmt: skip


FLAGS: Final = ("slow_links", "mixed_fsync", "auto_min_insync")
"""The attributes of `Mix` that a plan names if they are true."""


@attrs.frozen
class Mix:
    """What one seed has drawn."""

    features: frozenset[Feature]
    brokers: int
    seconds: int
    """The simulated time with faults."""
    timeout_ms: int
    """The size of this run's timeouts. Sessions, lags and elections take between a half and three times of it."""
    fsync: Fsync
    focus: Focus = Focus.ANY
    settings: Mapping[str, str] = attrs.field(factory=dict)
    """The configs of the brokers."""
    slow_links: bool = False
    """Whether clients on slow links crowd the queues of a broker (`neighbours.py`)."""
    shipped: tuple[str, ...] = ()
    """The subjects whose configs have their defaults (`shipped.py`)."""
    mixed_fsync: bool = False
    """Whether each start of a broker draws `always` or `interval`. The guarantees are those of `interval`."""
    auto_min_insync: bool = False
    """Whether `min.insync.replicas` follows the replicas, as by default. Faults and operators count on only 1."""

    def __contains__(self, feature: Feature) -> bool:
        return feature in self.features

    def as_json(self) -> dict[str, object]:
        """The entries that a plan of `swarm` has in addition to those of other profiles."""
        flags = {name: True for name in FLAGS if getattr(self, name)}
        shipped = {"shipped": list(self.shipped)} if self.shipped else {}
        return {"focus": str(self.focus), "features": sorted(map(str, self.features)), **flags, **shipped}

    @property
    def pause_ms(self) -> int:
        """The size of the pauses between writes, and between the maintenance of logs."""
        return self.timeout_ms // {Focus.LOGS: 3, Focus.REPLICATION: 2}.get(self.focus, 1)

    @property
    def replicas(self) -> int:
        """The replication factor of all topics."""
        return min(3, self.brokers)

    @property
    def needs_two_in_sync(self) -> bool:
        """Whether a fault may take the acknowledged records of one broker, so that another one must have them."""
        return Feature.LATE_SYNCS in self or Feature.NEW_DISKS in self

    @property
    def transactions(self) -> bool:
        """Whether any client uses transactions. Then all consumers read only committed records."""
        return Feature.TRANSACTIONS in self or Feature.COPYING in self


def draw_mix(
    choices: Choices,
    fsync: Fsync | None = None,
    *,
    focus: Focus | None = None,
    features: Collection[Feature] | None = None,
    brokers: int | None = None,
    seconds: int | None = None,
    slow_links: bool = False,
) -> Mix:
    """Draw a mix, still without its settings. The arguments replace what the seed would draw. Given `features` need no focus."""
    if focus is None:
        focus = Focus.ANY if features is not None else choices.stream("mix/focus").pick(_FOCUSES)
    stream, odds = choices.stream("mix"), _ODDS[focus]
    drawn_brokers, timeout_ms = stream.pick(odds.brokers), stream.pick([600, 400, 1000])
    late = stream.pick([Fsync.NEVER, Fsync.INTERVAL])
    brokers = brokers or drawn_brokers
    timeout_ms = 600 if focus in {Focus.HEALING, Focus.ABSENCES} else timeout_ms
    if features is None:
        slow_links = slow_links or choices.stream("mix/slow-links").happens(_SLOW_LINKS_PER_MILLION)
        # each feature has its own stream, so a new feature does not change the others of a seed
        per_million = {one: 10_000 * odds.percent.get(one, 0) or _PER_MILLION[one] // odds.rarer for one in Feature}
        features = [one for one in Feature if choices.stream(f"mix/{one}").happens(per_million[one])]
    chosen = set(features)
    if brokers == 1:
        chosen -= {Feature.REASSIGNMENT, Feature.SPREADING, Feature.BOOTSTRAP_SERVERS}
    if brokers < 3 or focus is Focus.MOVES:
        chosen.discard(Feature.NEW_DISKS)
    if brokers < 3 and focus is not Focus.HEALING:
        chosen.discard(Feature.LATE_SYNCS)
    if Feature.TRANSACTIONS not in chosen:
        chosen.discard(Feature.EARLY_ABORTS)
    if Feature.COPYING in chosen:  # a copier whose offsets have expired copies all records again
        chosen.discard(Feature.GROUP_EXPIRY)
    if focus is Focus.BLACKOUT:
        fsync = fsync or Fsync.INTERVAL
    elif fsync is None:
        fsync = late if Feature.LATE_SYNCS in chosen else Fsync.ALWAYS
    chosen.discard(Feature.LATE_SYNCS)
    if fsync is not Fsync.ALWAYS:
        chosen.add(Feature.LATE_SYNCS)
    seconds_of = {Focus.MOVES: 3, Focus.HEALING: 6, Focus.BLACKOUT: 6, Focus.ABSENCES: 7}
    seconds = seconds or seconds_of.get(focus, 2 + timeout_ms // 200)
    if focus in {Focus.HEALING, Focus.BLACKOUT} or chosen & {Feature.LOGINS, Feature.QUOTAS}:
        slow_links = False
    return Mix(frozenset(chosen), brokers, seconds, timeout_ms, fsync, focus, slow_links=slow_links)
