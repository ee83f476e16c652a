"""Profiles of simulated runs. A profile sets the kinds of faults and the behaviour of the clients.

The profiles whose names begin with `control-` contain a mistake on purpose. They show that the checkers find violations.
"""

from __future__ import annotations

from typing import Final

import attrs

NETWORK = ("latency", "loss", "cut", "cut-requests", "cut-answers", "cut-off", "clog", "slow-link", "reset")
PROCESS = ("kill", "pause", "stop")
CLIENT = ("client-kill", "client-pause", "client-power-off")
DISK = ("fill-disk", "disk-slow", "disk-stall", "write-error", "read-error")
CLOCK = ("clock-drift", "clock-forward", "clock-back")
POWER = ("power-off",)
"""Faults that lose data that was not synced. Other profiles use them only if the broker syncs."""
SYNC = ("fail-sync",)


@attrs.frozen
class Profile:
    """One profile. Durations are in simulated time."""

    name: str
    text: str
    faults: tuple[str, ...] = ()
    durable_faults: tuple[str, ...] = ()
    """Faults that are added with `--fsync always`. With `interval`, half of the seeds of such a profile have blackouts."""
    brokers: int = 1
    """The number of brokers. With three or more, every partition is replicated and producers use acks=all."""
    seconds: int = 20
    most_faults: int = 12
    fsync: str | None = None
    """The value of `--fsync` that the profile needs, or None if the user can choose it."""
    control: bool = False
    """Whether a violation is the expected result."""
    retrying: bool = False
    """Whether producers retry without idempotence, which writes duplicates."""
    commit_first: bool = False
    """Whether consumers commit records before they process them."""
    certain: tuple[str, ...] = ()
    """Faults that happen in every run."""
    transactions: bool = False
    """Whether some clients use transactions. Then all consumers read only committed records."""
    group_protocol: str = "classic"
    """The protocol of the groups: `classic`, `consumer` (KIP-848), `mixed` (both), `share` (KIP-932) or `streams` (KIP-1071)."""
    small: bool = False
    """Whether the only clients are a producer and one small group, which pause for 0.2 to 1 second, times `slowdown`."""
    slowdown: int = 1
    """Multiplies the pauses and the fetch waits of a small workload. The faults stay, so a campaign tries more of them in a second."""
    maintenance: bool = False
    """Whether partitions move between the brokers, and the brokers maintain their logs several times a second."""
    traceable: bool = True
    """Whether the traces of whole protocols can describe the runs. The traces of other profiles follow single stored records."""
    victims: str = ""
    """Faults strike only clients whose names begin with this text."""
    swarm: bool = False
    """Whether each seed draws its brokers, features, settings and faults (`tautolog.campaign.swarm`). Then the fields above do not apply."""
    healing_ppm: int = 0
    """How many of a million seeds of `swarm` have faults beyond the guarantees (`tautolog.campaign.healing`)."""
    all_features: bool = False
    """Whether some seeds have planned pairs of features (`swarm.pairs`)."""
    blackout_ppm: int = 0
    """How many of a million of the other seeds of `swarm` cut the power with `--fsync interval` (`tautolog.campaign.blackouts`)."""
    absences_ppm: int = 0
    """How many of a million seeds of `swarm` have the focus `absences`. It is drawn before the other two."""
    mixed_fsync_ppm: int = 0
    """How many of a million seeds of `swarm` with `--fsync interval` have some processes with `always`."""


_ALL = NETWORK + PROCESS + CLIENT + DISK + CLOCK

PROFILES: Final = {
    profile.name: profile
    for profile in (
        Profile(
            "default", "all faults that a broker must survive; each seed mixes them differently", _ALL, POWER + SYNC
        ),
        Profile(
            "swarm",
            "each seed draws its own brokers, features, settings and faults; this profile finds the most bugs",
            traceable=False,
            swarm=True,
            healing_ppm=350_000,
            all_features=True,
            blackout_ppm=250_000,
            absences_ppm=220_000,
            mixed_fsync_ppm=400_000,
        ),
        Profile(
            "healing",
            "only those seeds of swarm in which operators make mistakes: old copies, lost files and disks, clones, wrong clocks",
            traceable=False,
            swarm=True,
            healing_ppm=1_000_000,
        ),
        Profile(
            "blackout",
            "only those seeds of swarm in which the power of one broker or of all fails with --fsync interval",
            fsync="interval",
            traceable=False,
            swarm=True,
            blackout_ppm=1_000_000,
        ),
        Profile(
            "mixed-fsync",
            "seeds of swarm in which each start of a broker draws --fsync always or interval; half have blackouts",
            fsync="interval",
            traceable=False,
            swarm=True,
            blackout_ppm=500_000,
            mixed_fsync_ppm=1_000_000,
        ),
        Profile("calm", "no faults"),
        Profile("network", "slow, lossy, blocked and reset connections", NETWORK),
        Profile(
            "process", "the broker and its clients are killed, paused, stopped and started again", PROCESS + CLIENT
        ),
        Profile("disk", "the disk is full, slow or returns errors", (*DISK, "kill"), POWER + SYNC),
        Profile("clock", "clocks run too fast or too slow, and jump", (*CLOCK, "kill", "pause")),
        Profile(
            "power-cut",
            "the power of the broker fails again and again; only --fsync always can hold",
            ("power-off", "kill"),
            certain=("power-off",),
        ),
        Profile(
            "cluster",
            "three brokers that replicate; all faults, between the brokers too",
            (*_ALL, "rolling-restart"),
            POWER + SYNC,
            brokers=3,
        ),
        Profile(
            "small",
            "all faults; a producer and a group of two members that send and poll slowly, so a run is fast",
            _ALL,
            POWER + SYNC,
            seconds=54,
            small=True,
            slowdown=3,
        ),
        Profile(
            "small-cluster",
            "the same with three brokers that replicate",
            (*_ALL, "rolling-restart"),
            POWER + SYNC,
            brokers=3,
            seconds=54,
            small=True,
            slowdown=3,
        ),
        Profile(
            "maintenance",
            "four brokers with reassignments, retention, compaction and snapshots; all faults",
            (*_ALL, "rolling-restart"),
            POWER + SYNC,
            brokers=4,
            seconds=10,
            small=True,
            maintenance=True,
            traceable=False,
        ),
        Profile(
            "transactions",
            "three brokers; clients write in transactions and copy records exactly once; all faults",
            _ALL,
            POWER + SYNC,
            brokers=3,
            seconds=10,
            transactions=True,
        ),
        Profile(
            "consumer-groups",
            "three brokers, and consumer groups with the protocol of KIP-848",
            (*NETWORK, *PROCESS, *CLIENT),
            brokers=3,
            seconds=10,
            group_protocol="consumer",
        ),
        Profile(
            "mixed-groups",
            "three brokers; at each start, a member chooses the classic protocol or that of KIP-848; all faults",
            (*_ALL, "rolling-restart"),
            POWER + SYNC,
            brokers=3,
            group_protocol="mixed",
            small=True,
            certain=("client-kill",) * 6,
            victims="group-",
            traceable=False,
        ),
        Profile(
            "share-groups",
            "three brokers, and a share group whose members compete for records; all faults",
            (*_ALL, "rolling-restart"),
            POWER + SYNC,
            brokers=3,
            seconds=12,
            group_protocol="share",
            small=True,
        ),
        Profile(
            "streams-groups",
            "three brokers, and a streams group with active and standby tasks; all faults",
            (*_ALL, "rolling-restart"),
            POWER + SYNC,
            brokers=3,
            group_protocol="streams",
            small=True,
            certain=("client-kill", "client-kill", "client-pause"),  # otherwise tasks rarely move
        ),
        Profile(
            "control-unsynced",
            "with a mistake: the power fails, but the broker never syncs its data; seeds are violated",
            ("power-off",),
            fsync="never",
            control=True,
            certain=("power-off", "power-off"),
        ),
        Profile(
            "control-duplicates",
            "with a mistake: producers retry without idempotence; seeds are violated",
            ("reset", "cut-answers", "kill"),
            control=True,
            retrying=True,
            certain=("cut-answers",) * 4,
            victims="producer-",
        ),
        Profile(
            "control-commit-first",
            "with a mistake: consumers commit before they process; seeds are violated",
            ("client-kill",),
            control=True,
            commit_first=True,
            certain=("client-kill", "client-kill"),
        ),
    )
}
"""Name -> profile."""

RECOMMENDED: Final = ("default", "cluster", "swarm", "healing", "control-unsynced")
"""The profiles that `--profile list` shows. The others narrow the faults or the clients, mostly for this project's tests."""
