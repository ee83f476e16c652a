"""The optional features of the background workload. Each example draws a few, as in swarm testing (Groce et al., 2012).

With all of them at once, an example would be slow, and some would hide the bugs of others: deleted records excuse missing ones.
A feature touches only the topics and groups of the workload, and checks only what clients see, so it fits any Kafka.

To add one, derive it from a class of `feature`, and list it here. Its guarantees belong to `model.violations`.
"""

from __future__ import annotations

from typing import Final

from tautolog.testing.stateful.background.swarm import consuming, lookups, members, operators, producing, sharing
from tautolog.testing.stateful.background.swarm.feature import Feature
from tautolog.testing.stateful.brokers.features import Features

FEATURES: Final[dict[str, type[Feature]]] = {
    kind.name: kind
    for kind in (
        members.StaticMembers,
        members.CommitMetadata,
        consuming.ReadUncommitted,
        consuming.FollowerFetching,
        lookups.OffsetsByTime,
        lookups.LeaderEpochs,
        sharing.ShareGroups,
        producing.Codecs,
        producing.LargeBatches,
        producing.OldVersions,
        producing.SmallLimits,
        operators.AddedPartitions,
        operators.Reassignments,
        operators.PreferredElections,
        operators.DeleteRecords,
        consuming.IdleConsumers,
        producing.HighSequenceNumbers,
    )
}


def unsupported(offer: Features) -> dict[str, str]:
    """The features whose APIs some broker lacks, each with the reason."""
    missing = {name: kind.missing(offer) for name, kind in FEATURES.items()}
    return {name: f"it does not offer {apis}" for name, apis in missing.items() if apis}
