"""Each node asks some others for their clock, their founding and their process, as often as it sends heartbeats (CompareNodes).

It asks the voters, also the vacant ones, a few brokers, and each address that the metadata has for its own id.
`tautolog.core.runtime.clock`, `tautolog.core.identity` and `tautolog.core.quorum.splits` act on the answers. A node
that does not know the request is too old, as is one that names an old release (`metadata/releases.py`).

Only an answer proves that two processes run with one id: it was made after this process had asked. A request may be a late one of the
process before a restart.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final, cast

from tautolog.core import identity, unconfirmed_date
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.identity import NodeIdentity
from tautolog.core.last_time import LastTime
from tautolog.core.lifecycle import Lifecycle
from tautolog.core.metadata import releases
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.quorum import given_up, splits
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.runtime import clock
from tautolog.core.runtime.control import COMPARISONS
from tautolog.core.runtime.jumps import Jump
from tautolog.core.runtime.node import CONTROLLERS, Address, Answer, Durable, FailureKind, Outcome
from tautolog.core.runtime.problems import FILE_MISSING, OF_CERTIFICATES, RELAYED, SEVERITIES, SPLIT, OwnProblem
from tautolog.core.runtime.protections import Protection
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.compare_nodes import ClockJump, CompareNodesRequest, CompareNodesResponse, NodeProblem

COMPARE: Final = api_keys.COMPARE_NODES, (0, 0)
TIMEOUT_MS: Final = 2000
"""A later answer says too little about the clock."""
LEAST_INTERVAL_MS: Final = 1000
SOON_MS: Final = 250
"""The interval in the first seconds after a start, until the first comparison."""
MOST_BROKERS: Final = 5
"""The most brokers that a node asks, so that the number of connections does not grow with the square of the number of brokers."""
SILENT_ROUNDS: Final = 3
"""A problem with another node ends when that node has been silent for this number of rounds."""
_LOGGED: Final = frozenset(
    {
        "clock-differs",
        "clock-unconfirmed",
        releases.TOO_OLD,
        "other-founding",
        "duplicate-node-id",
        "metadata-conflict",
        "metadata-lost",
        SPLIT,
    }
)
_RELAYED: Final = _LOGGED | OF_CERTIFICATES | {FILE_MISSING}


class Peers:
    """The comparisons of one node. Other nodes reach it at `address`."""

    def __init__(
        self,
        quorum: Quorum,
        metadata: Metadata,
        config: BrokerConfig,
        own: NodeIdentity,
        lifecycle: Lifecycle,
        address: Address,
    ) -> None:
        self._runtime = runtime = quorum.runtime
        self._quorum = quorum
        self._metadata = metadata
        self._config = config
        self._identity = own
        self._lifecycle = lifecycle
        self._address = address
        self._last_time = LastTime(runtime, quorum.log)
        self._peers: dict[int, Address] = {}
        self._asking: set[Address] = set()
        self._own_addresses: set[Address] = set()
        """The addresses at which this process has reached itself."""
        self._compared = False
        self._found: dict[tuple[Address, str], tuple[int, OwnProblem]] = {}
        """The problems with other nodes, by address and kind, and until when each counts."""
        self._relayed: dict[Address, list[OwnProblem]] = {}
        """The problems of nodes that are not registered brokers. No client can ask such a node itself."""
        self._brokers: dict[Address, int] = {}
        """The registered brokers that answer. Only the broker with the lowest id passes on the problems in `_relayed`."""
        self._logged: set[str] = set()
        runtime.problems.watch(runtime.clock.problems)
        runtime.problems.watch(partial(unconfirmed_date.problems, runtime.clock, config))
        runtime.problems.watch(self._problems)

    def start(self) -> None:
        """Begin to watch the clock, and to ask. Raises `StorageError`."""
        config, runtime = self._config, self._runtime
        max_difference_ms = config.get_int(clock.MAX_DIFFERENCE)
        if Protection.CLOCK_SUSPENDS_EXPIRY in runtime.without:
            max_difference_ms = 2**65
        runtime.clock.start(
            runtime.now,
            max_difference_ms=max_difference_ms,
            settle_ms=config.get_int(clock.SETTLE),
            history=self._last_time.load(),
        )
        self._round()

    @property
    def _interval_ms(self) -> int:
        return max(self._config.get_int("broker.heartbeat.interval.ms"), LEAST_INTERVAL_MS)

    def _round(self) -> None:
        runtime = self._runtime
        self.look()
        for address in self._peers.values():
            self._ask(address)
        hurries = self._peers and not self._compared and runtime.clock.running_ms < clock.QUIET_START_MS
        runtime.after(SOON_MS if hurries else self._interval_ms, self._round)
        for address in self._namesakes():
            self._ask(address)
        self._found = {at: found for at, found in self._found.items() if found[0] > runtime.now.monotonic_ms}
        runtime.clock.settle(self._config.get_int(clock.CONFIRMED))
        self._last_time.update()
        self._conclude()

    def look(self) -> None:
        """Choose the nodes to ask, because the metadata may have changed. Ask those at once that are new."""
        quorum, brokers, before = self._quorum, self._metadata.image.brokers, self._peers
        others = [node_id for node_id in brokers if node_id != quorum.node_id]
        others.sort(key=lambda node_id: (brokers[node_id].fenced, node_id))
        vacant = [node_id for node_id in quorum.voters.vacant if node_id != quorum.node_id]
        addresses = {node_id: brokers[node_id].endpoint(CONTROLLERS) for node_id in others[:MOST_BROKERS]}
        addresses |= {node_id: quorum.address(node_id) for node_id in (*quorum.others(), *vacant)}
        self._peers = {node_id: address for node_id, address in addresses.items() if address is not None}
        self._runtime.clock.expect(self._peers)
        asked = self._peers.values()
        for known in (self._relayed, self._brokers, quorum.committed.elsewhere):
            for address in [one for one in known if one not in asked]:
                del known[address]
        if self._lifecycle.epoch < 0:  # before its registration, so that a second process gets none
            for address in self._namesakes():
                self._ask(address)
        for node_id, address in self._peers.items():
            if node_id not in before:
                self._ask(address)

    def _namesakes(self) -> list[Address]:
        """The addresses at which another process may run with this id. A copy of a single broker is a cluster of its own."""
        quorum = self._quorum
        known = self._metadata.image.brokers.get(quorum.node_id)
        addresses = (
            self._address,
            self._identity.first,
            quorum.address(quorum.node_id),
            quorum.voters.endpoint(quorum.node_id),
            None if known is None else known.endpoint(CONTROLLERS),
        )
        return [one for one in addresses if self._peers and one is not None and one not in self._own_addresses]

    def _ask(self, address: Address) -> None:
        if address in self._asking:
            return
        self._asking.add(address)
        runtime, quorum = self._runtime, self._quorum
        body = CompareNodesRequest(
            quorum.node_id,
            runtime.founding_id,
            self._lifecycle.incarnation_id,
            *self._address,
            is_second=self._identity.first is not None,
            metadata_conflict=quorum.conflict,
        )
        then = partial(self._answered, address, runtime.now.monotonic_ms)
        runtime.call(address, COMPARISONS, *COMPARE, body, then, timeout_ms=TIMEOUT_MS, after=Durable.NOTHING)

    def answer(self, body: CompareNodesRequest, source_host: str) -> CompareNodesResponse:
        """Answer another node, which connects from `source_host`, and note what its request says about it."""
        runtime, quorum, address = self._runtime, self._quorum, (body.host, body.port)
        if self._identity.is_foreign(body.founding_id):
            where = self._where(address, source_host)
            self._note(address, identity.other_founding(body.node_id, where, body.founding_id, runtime.founding_id))
        elif body.node_id == quorum.node_id and body.process_id != self._lifecycle.incarnation_id:
            if body.is_second:
                self._note(address, identity.second_process(self._where(address, source_host)))
            elif self._identity.first is None:
                self._ask(address)
        elif body.metadata_conflict and body.node_id in quorum.voters.vacant:
            self._note(address, splits.problem(body.node_id, address))  # the advice for a conflict merges the parts
        elif body.metadata_conflict and splits.of_vacant_leader(quorum) is None:
            self._note(address, identity.conflict_of(body.node_id, body.metadata_conflict))
        own = [] if self._lifecycle.epoch >= 0 else runtime.problems.now()
        return CompareNodesResponse(
            quorum.node_id,
            quorum.cluster_id,
            runtime.founding_id,
            self._lifecycle.incarnation_id,
            self._identity.first is not None,
            self._lifecycle.epoch >= 0,
            runtime.clock.running_ms,
            runtime.clock.machine_ms,
            runtime.clock.steady,
            *quorum.committed.position,
            [NodeProblem(one.kind, one.text, one.advice) for one in own if one.kind in _RELAYED],
            list(quorum.voters.lost),
            releases.CURRENT,
            runtime.clock.history.since_ms,
            [ClockJump(*jump) for jump in runtime.clock.jumps],
        )

    def _where(self, address: Address, source_host: str) -> str:
        """Describe a rejected process so that the operator does not stop the accepted one.

        A clone names the address of its original if `controller.quorum.voters` or its advertised listeners say so.
        """
        is_taken = address == self._address or address in self._own_addresses or address in self._relayed
        return f"that connects from {source_host}" if is_taken else identity.at(address)

    def _answered(self, address: Address, asked_ms: int, outcome: Outcome) -> None:
        runtime, quorum = self._runtime, self._quorum
        self._asking.remove(address)
        self._relayed.pop(address, None)
        self._brokers.pop(address, None)
        quorum.committed.elsewhere.pop(address, None)
        if not isinstance(outcome, Answer):
            if outcome.kind is FailureKind.UNSUPPORTED:
                self._note_too_old(address)
            return
        other = cast("CompareNodesResponse", outcome.message)
        if self._identity.is_foreign(other.founding_id):
            where = identity.at(address)
            self._note(address, identity.other_founding(other.node_id, where, other.founding_id, runtime.founding_id))
        elif other.cluster_id != quorum.cluster_id:
            return  # the quorum reports that
        elif other.node_id == quorum.node_id:
            self._met_namesake(address, other)
        else:
            if other.release < releases.OLDEST_PEER:
                self._note_too_old(address)
            is_rejected = self._identity.first is not None
            if is_rejected and other.node_id in quorum.voters.ids and quorum.directory_id in other.lost_directories:
                given_up.stop(runtime)
            quorum.committed.elsewhere[address] = other.committed_epoch, other.committed_offset
            if splits.has_other_leader(quorum, other.node_id, other.committed_epoch):
                self._note(address, splits.problem(other.node_id, address))
            if other.is_registered:
                self._brokers[address] = other.node_id
            self._relayed[address] = [
                OwnProblem(one.kind, f"{RELAYED} {other.node_id} {one.text}", one.advice)
                for one in other.problems
                if one.kind in SEVERITIES
            ]
            if runtime.now.monotonic_ms - asked_ms <= TIMEOUT_MS:
                self._compared = True
                jumps = tuple(Jump(jump.end_ms, jump.length_ms) for jump in other.clock_jumps)
                history = clock.ClockHistory(other.clock_since_ms, other.wall_ms, jumps)
                runtime.clock.compare(other.node_id, history, steady=other.clock_is_steady)

    def _note_too_old(self, address: Address) -> None:
        self._note(address, releases.problem(f"the node {identity.at(address)}"))

    def _met_namesake(self, address: Address, other: CompareNodesResponse) -> None:
        """The first of two processes is the one that is registered, or else the one that has run for longer."""
        if other.process_id == self._lifecycle.incarnation_id:
            self._own_addresses.add(address)
            return
        own = self._lifecycle.epoch >= 0, self._runtime.clock.running_ms
        is_second = not other.is_second and (other.is_registered, other.running_ms) > own
        if Protection.ONE_NODE_FOR_EACH_ID in self._runtime.without:
            is_second = False
        if is_second and self._identity.first is None:
            self._identity.first = address
            self._conclude()
            self._ask(address)  # so that it says so, too

    # problems

    def _note(self, address: Address, problem: OwnProblem) -> None:
        until_ms = self._runtime.now.monotonic_ms + SILENT_ROUNDS * self._interval_ms
        self._found[address, problem.kind] = until_ms, problem
        self._conclude()

    def _problems(self) -> Iterator[OwnProblem]:
        yield from (problem for _, problem in self._found.values())
        if self._lifecycle.epoch >= 0 and not any(node_id < self._quorum.node_id for node_id in self._brokers.values()):
            own = {problem.kind for _, problem in self._found.values()}
            relayed = (one for problems in self._relayed.values() for one in problems)
            yield from (one for one in relayed if one.kind not in own)

    def _conclude(self) -> None:
        """Suspend expiry while the metadata may be outdated, and write each new problem into the log."""
        runtime = self._runtime
        found = [problem for _, problem in self._found.values()]
        problems = [*runtime.clock.problems(), *self._identity.problems(), *found]
        problems += unconfirmed_date.problems(runtime.clock, self._config)
        # Older metadata may have a shorter retention than the one that the users have set since.
        runtime.clock.held = any(problem.kind in {"metadata-conflict", SPLIT} for problem in problems)
        for problem in problems:
            if problem.kind not in self._logged:
                self._logged.add(problem.kind)
                runtime.report(SEVERITIES[problem.kind], f"this node {problem.text}. {problem.advice}")
        for kind in sorted(self._logged - {problem.kind for problem in problems}):
            self._logged.remove(kind)
            runtime.report("info", f"the problem {kind} is resolved")
