"""The version of the data that this program writes: its files and its metadata records.

A program reads the data of all earlier versions, but runs only beside nodes of the last release. Each broker names its
data version in its registration, and two rules keep an older broker apart from the current ones:

* The controller refuses its registration and its heartbeats, so it is fenced (`core/controller/brokers.py`).
* An older controller does not fence it. So a broker opens no log while such a broker is unfenced (`core/lifecycle.py`).

A node that is only a controller has no registration. It is known to be too old only if it lacks CompareNodes
(`core/peers.py`).

The metadata of a stopped cluster still has its old registrations. They are replaced or fenced like any others.

| version (release) | new data |
|---|---|
| 1 (0.1) | none; this release neither writes nor checks `data.version` |
| 2 (0.2) | users and ACLs in the metadata log |
| 3 (0.3) | remote segments in the metadata log |
| 4 (0.4) | records that are set aside; replica losses, the cluster's founding, and its claim of an object store |
| 5 (0.5) | the manifest, which records how far each log is synced, and the list of a log's segments |
| 6 (0.9) | the leader epoch of a log's last deleted record, and the start that a leader has decided or adopted |

Increase `CURRENT` in a release that writes something that the last release cannot read. That release must then hold
the new data back while a registered broker has `OLDEST_PEER`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tautolog.core.metadata.image import Image
from tautolog.core.metadata.records import SupportedFeature
from tautolog.core.runtime.problems import OwnProblem

FIRST: Final = 1
"""The version of a directory or a broker that names none."""
CURRENT: Final = 6
OLDEST_PEER: Final = 6
"""The version of the last release. Releases 0.9 to 0.12 have it too, and nothing that they send tells them apart."""
FEATURE: Final = "tautolog.data.version"
TOO_OLD: Final = "release-too-old"
WAY_OUT: Final = "Stop all nodes, install the same release on each, and start them."


def is_too_old(features: Iterable[SupportedFeature]) -> bool:
    """Whether a broker that has registered with these features must not run beside this program."""
    versions = (feature.max_supported_version for feature in features if feature.name == FEATURE)
    return next(versions, FIRST) < OLDEST_PEER


def unfenced_old_brokers(image: Image) -> list[int]:
    """Return the brokers that are too old, and may still lead partitions."""
    return [node_id for node_id, broker in image.brokers.items() if not broker.fenced and is_too_old(broker.features)]


def problem(nodes: str) -> OwnProblem:
    """The problem of a node that meets older ones. `nodes` names them."""
    return OwnProblem(TOO_OLD, f"cannot work with {nodes}, whose release of Tautolog is too old", WAY_OUT)
