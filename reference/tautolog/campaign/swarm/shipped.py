"""Lets some seeds have the values that `tautolog serve` ships, where `settings.py` draws only shorter or smaller ones.

A bug may need the default. With all defaults at once, a run of a few seconds would
see no timeout. So a seed takes those of one or two subjects. The configs of a subject limit each other, and change together.

| setting | `serve` | typical in `swarm` | seeds with the shipped value |
|---|---|---|---|
| broker heartbeats and sessions, `disk.stall.timeout.ms` | 2, 9 and 5 s | 0.2 to 3 s; a stall up to 20 s | `broker-sessions` |
| follower lag, wait, backoff and timeout | 0.5 to 30 s | up to 4 s | `replication` |
| retention, segment age, dirty ratio | 7 days, 7 days, 0.5 | none, up to 3 s, up to 0.3 | `logs` |
| future timestamp limit, upload interval | 1 hour, 30 s | none, up to 1 s | `logs` |
| partitions of internal topics | 50 | 1 or 2 | `internal-topics` |
| initial rebalance delay, assignment interval | 3 s, 1 s | up to 0.5 s | `rebalances` |
| member heartbeats and sessions, share group locks | 5, 45 and 30 s | up to 3 s | `group-sessions` |
| `clock.settle.ms` | 5 minutes | up to 2 s | the focus `healing` |

Scrubbing, expiry, quotas, authentication, racks, dead-letter topics and the limits that are no configs differ only if a feature needs them.
Replication factors, `min.insync.replicas`, topic creation, quorum timeouts, fetch and index sizes, flushes and compression are random
(`settings.py`).
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from tautolog.campaign.swarm.features import Focus, Mix
from tautolog.core.configs.definitions import broker_defaults
from tautolog.sim.choices import Stream

_KINDS: Final = ("consumer", "streams", "share")
GROUP_SESSIONS: Final = "group-sessions"
SUBJECTS: Final = {
    "broker-sessions": ("broker.heartbeat.interval.ms", "broker.session.timeout.ms", "disk.stall.timeout.ms"),
    "replication": (
        "replica.lag.time.max.ms", "replica.fetch.wait.max.ms", "replica.fetch.backoff.ms", "replica.socket.timeout.ms",
    ),
    "logs": (
        "log.retention.ms", "log.roll.ms", "log.roll.jitter.ms", "log.cleaner.min.cleanable.ratio",
        "log.message.timestamp.after.max.ms", "remote.log.manager.task.interval.ms",
    ),
    "internal-topics": (
        "offsets.topic.num.partitions", "transaction.state.log.num.partitions", "share.coordinator.state.topic.num.partitions",
    ),
    "rebalances": (
        "group.initial.rebalance.delay.ms", "group.streams.initial.rebalance.delay.ms",
        *(f"group.{kind}.assignment.interval.ms" for kind in _KINDS),
    ),
    GROUP_SESSIONS: (
        "group.min.session.timeout.ms", "group.share.min.record.lock.duration.ms", "group.share.record.lock.duration.ms",
        *(
            f"group.{kind}.{least}{name}.ms"
            for kind in _KINDS for least in ("", "min.") for name in ("session.timeout", "heartbeat.interval")
        ),
    ),
}  # fmt: skip
"""The configs of each subject. Plans name the subjects."""
_PER_MILLION: Final = 120_000


def draw_subjects(stream: Stream, mix: Mix) -> tuple[str, ...]:
    """A seed with the focus `healing` has none, because a mistake does harm only if an election follows soon."""
    if mix.focus is Focus.HEALING or not stream.happens(_PER_MILLION):
        return ()
    # With replicas, 150 more partitions make a run five times as slow.
    subjects = [name for name in SUBJECTS if name != "internal-topics" or mix.brokers == 1 or not stream.below(5)]
    return tuple(sorted({stream.pick(subjects) for _ in range(stream.between(1, 2))}))


def with_defaults(settings: dict[str, str], subjects: Collection[str]) -> dict[str, str]:
    """Replace the configs of these subjects. One without a default of its own is removed, so that its synonym counts."""
    names, defaults = {name for subject in subjects for name in SUBJECTS[subject]}, broker_defaults()
    chosen = {name: defaults.get(name) if name in names else value for name, value in settings.items()}
    return {name: value for name, value in chosen.items() if value is not None}
