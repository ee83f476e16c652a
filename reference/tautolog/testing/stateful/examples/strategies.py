"""What `KafkaMachine` draws for its background workload and its aimed faults. The first value of each list is the simplest one."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

import attrs
from attrs.validators import ge, in_, instance_of, optional
from hypothesis import strategies as st

from tautolog.testing.stateful.background.base import PREFIX
from tautolog.testing.stateful.background.swarm import FEATURES
from tautolog.testing.stateful.brokers.transport import BROKERS

_POSITIVE: Final = optional((instance_of(int), ge(1)))
_DRAWS_A_FEATURE: Final = st.sampled_from([False, False, False, True, True])


def _features(names: Iterable[str] | None) -> tuple[str, ...] | None:
    given = None if names is None else (names,) if isinstance(names, str) else tuple(names)
    for name in given or ():
        if name not in FEATURES:
            raise ValueError(f"features: there is no feature {name!r}; choose among {', '.join(FEATURES)}")
    return given


@attrs.frozen(kw_only=True)
class Workload:
    """The background work of a `KafkaMachine`. Each example draws what is None, from what the brokers offer.

    Attributes:
        replicas, min_insync_replicas, compacted, retention_ms: the configs of its topics.
        group_protocol, library, transaction_version, every_ms, late_percent, churn_percent, features: as for `Cluster.start_workload`.

    """

    replicas: int | None = attrs.field(default=None, validator=_POSITIVE)
    min_insync_replicas: int | None = attrs.field(default=None, validator=_POSITIVE)
    compacted: bool | None = attrs.field(default=None, validator=optional(instance_of(bool)))
    retention_ms: int | None = attrs.field(default=None, validator=optional((instance_of(int), ge(-1))))
    group_protocol: str | None = attrs.field(default=None, validator=optional(in_(("classic", "consumer"))))
    library: str | None = attrs.field(default=None, validator=optional(in_(("java", "librdkafka"))))
    transaction_version: int | None = attrs.field(default=None, validator=optional(in_((1, 2))))
    every_ms: int | None = attrs.field(default=None, validator=_POSITIVE)
    late_percent: int | None = attrs.field(default=None, validator=optional(in_(range(101))))
    churn_percent: int | None = attrs.field(default=None, validator=optional(in_(range(101))))
    features: Sequence[str] | None = attrs.field(default=None, converter=_features)


@st.composite
def workloads(
    draw: st.DrawFn,
    chosen: Workload,
    brokers: int,
    highest_version: int,
    late_percents: Sequence[int],
    features: Sequence[str],
) -> Workload:
    """Fill in what the user has left open. It draws a few of the `features`."""

    def either(value: Any, *options: Any) -> Any:
        return draw(st.sampled_from(options)) if value is None else value

    least = chosen.min_insync_replicas or 1
    replicas = either(chosen.replicas, *(max(least, min(count, brokers)) for count in (3, 3, 2)))
    library = either(chosen.library, "java", *["librdkafka"] * (chosen.transaction_version != 2))
    return Workload(
        replicas=replicas,
        min_insync_replicas=either(chosen.min_insync_replicas, min(2, replicas), 1),
        compacted=either(chosen.compacted, False, True),  # noqa: FBT003  # the options
        group_protocol=either(chosen.group_protocol, "classic", "consumer"),
        library=library,
        transaction_version=either(chosen.transaction_version, *[highest_version] * 3 * (library == "java"), 1),
        late_percent=either(chosen.late_percent, *late_percents),
        churn_percent=either(chosen.churn_percent, 0, 5, 10, 20),
        retention_ms=either(chosen.retention_ms, -1, -1, -1, 6000),
        every_ms=either(chosen.every_ms, 200, 400, 200),
        features=[name for name in features if draw(_DRAWS_A_FEATURE)] if chosen.features is None else chosen.features,
    )


AFTER_REQUESTS: Final = (
    ("coordinator", "EndTxn"),
    ("coordinator", "OffsetCommit"),
    ("coordinator", "TxnOffsetCommit"),
    ("coordinator", "OffsetFetch"),
    ("leader", "Produce"),
    ("follower", "Produce"),
    ("controller", "Produce"),
)
"""A role and a moment, on any Kafka."""
AFTER_EVENTS: Final = (
    ("leader", "unreplicated"),
    ("followers", "unreplicated"),
    ("receiver", "WriteTxnMarkers"),
    ("leader", "transaction-record"),
    ("leader", "group-record"),
    ("receiver", "loading"),
    ("leader", "leader-elected"),
    ("leader", "isr-grows"),
    ("leader", "isr-shrinks"),
    ("receiver", "metadata-appended"),
    ("receiver", "vote"),
    ("receiver", "segment-rolled"),
    ("receiver", "swap"),
)
"""Those that only the simulator can see."""
LASTING_AIMS: Final = (*AFTER_REQUESTS, ("receiver", "WriteTxnMarkers"), ("leader", "unreplicated"))
"""Those that mean one broker, and come soon in a cluster without faults."""
PEERS: Final = tuple((f"{PREFIX}{kind}-1", f"{PREFIX}{kind}-2") for kind in ("reader", "processor"))
"""The members of each group of the workload."""
HELD_OF_CLIENTS: Final = (
    ("EndTxn", f"{PREFIX}transactor-1"),
    ("Produce", f"{PREFIX}transactor-1"),
    ("Produce", f"{PREFIX}writer"),
    ("EndTxn", f"{PREFIX}processor-1"),
    ("TxnOffsetCommit", f"{PREFIX}processor-1"),
    ("OffsetCommit", f"{PREFIX}reader-1"),
)
"""A request and its sender."""
HELD_OF_BROKERS: Final = tuple(
    (request, BROKERS) for request in ("WriteTxnMarkers", "AddPartitionsToTxn", "AlterPartition", "Fetch")
)
