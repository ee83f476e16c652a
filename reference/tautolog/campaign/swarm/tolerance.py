"""Decides which faults a cluster must survive. The nemesis of `swarm` leaves the others out.

That cannot be decided when a plan is drawn, because events and roles choose the machines. It also keeps each plan within the guarantees
that shrinking or a campaign makes from another one.

* A fault that loses acknowledged records strikes only if `min.insync.replicas` is 2, and all other brokers are in sync again after their
  unclean shutdowns, because KIP-966 covers one at a time. These faults are `wipe`, `bit-rot`, `misdirected-write`, and without `--fsync
  always` also `power-off` and `fail-sync`.
* With the focus `blackout`, any number of brokers may lose their unsynced records. None loses synced ones, and all return.
* Any unclean shutdown needs that no other broker is still without such records.
* `wipe`, `damaged-metadata` and a lasting fault of a broker need three brokers or more, no other one that has a lasting fault or waits for its vote, and no
  earlier `remove-voter`. A majority of the voters must stay, and a broker with a new disk is not the voter that it was.
* A lasting fault of DNS strikes only the name of a broker that is gone for good, because a broker that restarts could
  not reach a living one.
* `remove-voter` needs that no other broker waits for its vote or has a lasting fault.

The seeds draw only damage that a broker can notice:

* `damaged-segment` comes with the feature `damage`. It changes any field of a batch below the recovery point that is not recent. In the
  last phase, each such batch must be repaired. If no replica has a good copy, the broker must report it, and the simulator puts the
  original bytes back.
* As `repairable` faults, `bit-rot` and `misdirected-write` change a partition's log behind its recovery point, while the machine has no
  power.
* `damaged-metadata` flips a bit below the end that the node has noted as committed and synced.
* `bit-rot-on-read` flips a bit of a record in a partition's log. While the broker opens logs, at least one of its attempts to read is right.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tautolog.campaign.swarm.features import Focus, Mix
from tautolog.net.server.node import Fsync
from tautolog.sim.faults import DNS, Fault
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World

_DESTROY: Final = ("wipe", "bit-rot", "misdirected-write")
"""These faults lose synced records."""
_NO_VOTE: Final = ("wipe", "damaged-metadata")
"""After these faults, a broker is not the voter that it was, until it has copied the metadata."""
_CRASH: Final = ("power-off", "fail-sync")
"""These faults lose the records that are not synced."""
_NO_EPOCH: Final = ("write-error", "fill-disk")
"""These faults can keep a broker from storing its epoch, so that its next start counts as unclean."""


class Tolerance:
    """Call it with each fault that is about to strike. If it returns True, the fault must strike."""

    def __init__(self, world: World, mix: Mix) -> None:
        self._mix = mix
        self._brokers = {name: one for name, one in world.processes.items() if isinstance(one, ServerProcess)}
        self._unclean: dict[str, int] = {}
        """The brokers that are not in sync again after an unclean shutdown, each with the incarnation that it has ended."""
        self._lossy: set[str] = set()
        """The brokers in `_unclean` that may lack acknowledged records."""
        self._not_voting: str | None = None
        """The broker that the quorum has lost: it has a new disk without a vote, or a lasting fault."""
        self._lasting = False
        self._voters_changed = False

    def __call__(self, fault: Fault) -> bool:
        """Whether the guarantees still hold after this fault."""
        if fault.target[0] not in self._brokers:
            return True
        if fault.kind in DNS:
            return not fault.lasting or (self._lasting and self._not_voting == fault.target[0])
        if (
            self._not_voting is not None
            and not self._lasting
            and has_vote(self._brokers[self._not_voting], self._brokers.values())
        ):
            self._not_voting = None
        if not (self._keeps_a_majority(fault) and self._keeps_the_records(fault)):
            return False
        if fault.lasting or fault.kind in _NO_VOTE:
            self._not_voting = fault.target[0]
        self._lasting |= fault.lasting
        self._voters_changed |= fault.kind == "remove-voter"
        return True

    def _keeps_a_majority(self, fault: Fault) -> bool:
        """Whether a majority of the voters works after the faults. A broker with a new disk is not the voter that it was."""
        host = fault.target[0]
        if fault.kind == "remove-voter":
            return self._not_voting in {None, host}
        if fault.lasting or fault.kind in _NO_VOTE:
            return len(self._brokers) >= 3 and not self._voters_changed and self._not_voting in {None, host}
        return True

    def _keeps_the_records(self, fault: Fault) -> bool:
        """Whether a replica with all committed records stays eligible.

        With `min.insync.replicas` of 2, this is guaranteed for one unclean shutdown at a time (KIP-966). After two, the last leader
        leads again. That is right only if it has lost nothing.
        """
        if self._mix.focus is Focus.BLACKOUT:
            return fault.kind not in _DESTROY and not fault.lasting
        host = fault.target[0]
        process = self._brokers[host]
        lossy = fault.kind in _DESTROY or (fault.kind in _CRASH and self._mix.fsync is not Fsync.ALWAYS)
        # a broker that ends during its registration does not know its new epoch, so its next start counts as unclean
        joining = fault.kind in {"kill", "stop", "damaged-metadata"} and process.is_alive and not process.is_serving
        if not (lossy or joining or fault.kind in _CRASH + _NO_EPOCH):
            return True
        for name in [name for name, ended in self._unclean.items() if _in_sync_again(self._brokers[name], ended)]:
            del self._unclean[name]
            self._lossy.discard(name)
        if lossy and int(self._mix.settings.get("min.insync.replicas", "1")) < 2:
            return False
        if (lossy or self._lossy) and self._unclean.keys() - {host}:
            return False
        self._unclean[host] = process.runs if lossy or fault.kind not in _NO_EPOCH else process.runs - 1
        if lossy:
            self._lossy.add(host)
        return True


def has_vote(process: ServerProcess, brokers: Iterable[ServerProcess]) -> bool:
    """Whether a broker runs with a disk that is among the committed voters, and has all metadata that it has confirmed."""
    quorums = [one.node.quorum for one in brokers if one.node is not None]
    if process.node is None:
        return False
    newest, own = max(quorums, key=lambda quorum: quorum.high_watermark), process.node.quorum
    voters = newest.log.voters.at(newest.high_watermark)
    return bool(voters.complete and voters.has(own.node_id, own.directory_id) and not own.log.has_loss)


def _in_sync_again(process: ServerProcess, ended_incarnation: int) -> bool:
    if process.runs <= ended_incarnation or not process.is_serving:
        return False
    node_id = process.node.node_id
    states = (state for topic in process.node.image.topics.values() for state in topic.partitions)
    return all(node_id in state.isr for state in states if node_id in state.replicas)
