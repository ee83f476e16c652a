"""The exceptions of the core. A refused request is an error code (`tautolog.protocol.errors`), and never an exception.

After an `IllegalChange`, the part starts again from its log: a partition is opened again, a leader starts its replication again, a
coordinator loads its groups, transactions or share-partitions, and a node resigns as the controller or fetches the metadata again.
`InvariantBroken` stops the node. It is for the order of the offsets in a log, the whole batches of a segment, and the epochs and votes of
the quorum.

An invariant that one part can check by itself, in constant time, is a check in the core. So a reader finds what the code relies on, and a
real broker refuses the change before it is stored. That costs a few comparisons for each change, and a wrong invariant makes a real node
load again without need. An invariant that takes longer to check is in the `check_invariants` of its part, which only the simulator and the
tests call.

A check that compares nodes, asks the disk, or computes a response a second time is in `tautolog.invariants`, and runs only in the
simulator. The core has no hooks for these checks, because a real broker would pay for them. They reach private state through one table
(`sim/probes.py`), whose import fails when such a name changes.
"""

from tautolog.protocol.errors import ProtocolError


class NodeRefused(ProtocolError):  # noqa: N818  # it says what happened
    """The peer may not act as a node. Its connection is closed, even if its request was forwarded for a client."""


class FailedInvariant(Exception):  # noqa: N818  # it is no error of the caller
    """A check has found a bug of the broker. `text` says what has happened, and `invariant` what must hold, as one sentence.

    A check stands where its invariant holds, and comes before the change. Input is never its subject: what a client, a peer or a disk can
    get wrong is refused with an error code.
    """

    def __init__(self, text: str, invariant: str = "") -> None:
        super().__init__(text)
        self.invariant = invariant


class InvariantBroken(FailedInvariant):
    """State is wrong that no log of this node can restore. The node stops with this message. Any other exception ends only its step."""


class IllegalChange(FailedInvariant):
    """A change that is never allowed was about to happen. The log is still right, so the part loads it again (`runtime.reloading`)."""


def require(condition: object, invariant: str, *facts: object, error: type[FailedInvariant] = IllegalChange) -> None:
    """Raise `error` unless `condition` holds. `invariant` says what must hold, and `facts` are the values that would explain a failure.

    Unlike `assert`, it also runs under `python -O`. It costs a call, so the code that runs for each request writes `if` and `raise`.
    """
    if not condition:
        raise error(f"expected that {invariant}: {', '.join(map(str, facts))}".removesuffix(": "), invariant)
