"""Which nodes may work together. Each request between nodes passes `forbids` at its sender, and `admits` at its receiver.

    the nodes                                           what happens
    have different foundings (`metadata/founding.py`)   each refuses all requests of the other
    run with the same node id                           the second one sends and answers no requests, until its next start
    disagree about committed metadata                   the one that would lose metadata takes part only in the quorum
    are of two copies of one cluster                    the copy at other addresses never calls its former ones

A node knows its founding when the record is committed, and not before: the first leader may crash, and the next one draws another id.
A node that names none is new, and works with each node. A request names the founding in its client id, so no API
needs a field for it, and no connection can outlive a check.

This module also words the problems, for both sides. `tautolog.core.peers` finds them.

Some choices need a reason:

* Nodes compare themselves with a request of its own (CompareNodes), because heartbeats go only to the controller. Its clock can be the
  wrong one, and a refused node must still learn why.
* The second process with an id refuses itself, because the controller sees only registrations, and a clone has the first one's directory
  id and vote.
* A node keeps committed metadata and waits, where it would set records aside. Otherwise the epochs of partitions would go back, and the
  older metadata may have a shorter retention.
* A copy of a whole cluster has the founding and the ids of its original, and its metadata has the original's addresses. No node can tell
  this from a second process with its id, so the command that starts all nodes at other addresses names the former ones.
* A refused node keeps running, so that `cluster health` can name it. An init system would start it again, and it would have forgotten the
  first process.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.controller.controller import Controller
from tautolog.core.metadata import founding
from tautolog.core.metadata.image import Image
from tautolog.core.quorum import notes, splits
from tautolog.core.runtime import control
from tautolog.core.runtime.node import FOUNDING_MARK, METADATA_FOLDER, Address, Request
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.protections import Protection
from tautolog.protocol.messages import api_keys

FILE: Final = "founding"
FORMER_ADDRESSES: Final = "controller.former.addresses"
_HARMLESS: Final = frozenset({api_keys.API_VERSIONS, api_keys.COMPARE_NODES, api_keys.DESCRIBE_CONFIGS})
_OF_QUORUM: Final = frozenset({control.VOTES, control.METADATA_FETCHES})


class NodeIdentity:
    """The founding of one node, and whether this process may use its node id."""

    def __init__(self, controller: Controller, config: BrokerConfig) -> None:
        self._controller = controller
        self._quorum = controller.quorum
        self._runtime = runtime = controller.runtime
        self._former = frozenset(config.get_list(FORMER_ADDRESSES))
        self._stored = False
        self.first: Address | None = None
        """The address of another process that had this node id before this one."""
        runtime.forbids = self.forbids
        runtime.problems.watch(self.problems)

    def start(self) -> None:
        """Read the founding, before the first request. Raises `StorageError`."""
        self._runtime.founding_id = notes.load(self._runtime.small_files, FILE)
        self._stored = bool(self._runtime.founding_id)

    def applied(self, image: Image) -> None:
        """Take the founding from committed metadata. A start applies the log only after a leader has answered, so it needs a file."""
        runtime = self._runtime
        if runtime.founding_id in {"", founding.OLDER}:
            runtime.founding_id = founding.of(image)
        if not self._stored and runtime.founding_id not in {"", founding.OLDER}:
            with suppress(StorageError):  # the next change tries again
                notes.save(runtime.small_files, FILE, runtime.founding_id)
                self._stored = True

    def is_foreign(self, founding_id: str) -> bool:
        """Whether another node with this founding belongs to another cluster."""
        own = self._runtime.founding_id
        if not own and self._quorum.leader is not None:  # it has all committed records, so no other id is committed
            own = founding.of(self._controller.image)
        if Protection.FOUNDING_IDENTITY in self._runtime.without:
            own = ""
        return founding.differ(own, founding_id)

    def admits(self, request: Request) -> bool:
        """Whether this node may handle a request of another one. This takes the founding out of its client id."""
        founding_id = ""
        if request.client_id is not None:
            request.client_id, _, founding_id = request.client_id.partition(FOUNDING_MARK)
        if request.key in _HARMLESS:
            return True
        if self.first is not None or self.is_foreign(founding_id):
            return False
        return not self._quorum.conflict or control.is_control(request)

    def forbids(self, to: Address, channel: str) -> str:
        """Why this node must not send a request to this address on this channel, or an empty text."""
        if self._former and _shown(to) in self._former:
            return f"the cluster has left this address ({FORMER_ADDRESSES})"
        if self.first is not None and channel != control.COMPARISONS:
            return "another process has the id of this node"
        if self._quorum.conflict and channel != control.COMPARISONS and channel not in _OF_QUORUM:
            return "the active controller lacks committed metadata"
        return ""

    def problems(self) -> Iterator[OwnProblem]:
        """Say why this node is refused, or refuses its controller."""
        if self.first is not None:
            text = f"is rejected, because the process at {_shown(self.first)} had this node.id first"
            advice = "Give this node its own node.id and an empty data directory. "
            yield OwnProblem(
                "duplicate-node-id", text, advice + "To replace the other one, stop it and restart this one."
            )
        if self._quorum.conflict and (split := splits.of_vacant_leader(self._quorum)):
            yield split
        elif self._quorum.conflict:
            text = f"keeps its metadata and does not follow the controller: {self._quorum.conflict}"
            yield OwnProblem("metadata-conflict", text, _conflict_advice(f"node {self._quorum.node_id}"))
        if self._quorum.committed.declined and (ahead := self._quorum.committed.ahead()) is not None:
            text = f"cannot become the controller, because it lacks committed metadata of the node at {_shown(ahead)}"
            yield OwnProblem("metadata-conflict", text, _conflict_advice("that node"))


def at(address: Address) -> str:
    """Describe a process by its address, as the `where` of a problem."""
    return f"at {_shown(address)}"


def other_founding(node_id: int, where: str, theirs: str, own: str) -> OwnProblem:
    """The problem of a node that meets one of another founding."""
    text = (
        f"rejects node {node_id} {where}, which belongs to a separately bootstrapped cluster "
        f"(founding {theirs}, not {own})"
    )
    advice = "Some nodes have started without their disks, or with those of another cluster. "
    return OwnProblem("other-founding", text, advice + "Stop them, and start them with the right data directories.")


def second_process(where: str) -> OwnProblem:
    """The problem of a node whose id another process has, too."""
    text = f"has the same node.id as the process {where}, which started later and is rejected"
    advice = (
        f'Stop the process {where}, whose log says "this node is rejected". '
        "As a new node, it needs its own node.id and an empty data directory."
    )
    return OwnProblem("duplicate-node-id", text, advice)


def conflict_of(node_id: int, why: str) -> OwnProblem:
    """The problem of a node that hears of committed metadata that its controller lacks."""
    text = f"has suspended all expiry, because node {node_id} does not follow the controller: {why}"
    return OwnProblem("metadata-conflict", text, _conflict_advice(f"node {node_id}"))


def _conflict_advice(node: str) -> str:
    """This never asks for an empty directory: the node with the newest metadata often has the only copy of the newest records."""
    return (
        "Voters were started from older copies of their data directories. Restart them from the newest copies. "
        f"If that does not help, keep the metadata of {node} with `tautolog recover --restored`, "
        f"or discard it: stop {node}, move only the folder {METADATA_FOLDER} out of its data directory, and start it. "
        "It keeps its records."
    )


def _shown(address: Address) -> str:
    return f"{address[0]}:{address[1]}"
