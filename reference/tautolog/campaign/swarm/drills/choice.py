"""Chooses the drills of a seed, and runs them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Final, NamedTuple
from unittest.mock import patch

from tautolog.campaign.swarm.drills.acls import drill_acls
from tautolog.campaign.swarm.drills.connections import ConnectionDrill
from tautolog.campaign.swarm.drills.controller import ControllerDrill
from tautolog.campaign.swarm.drills.quorum import QuorumDrill
from tautolog.campaign.swarm.drills.storage import run_storage_drills
from tautolog.campaign.swarm.drills.store import StoreDrill
from tautolog.core.runtime.protections import Protection
from tautolog.sim.choices import Choices, Stream
from tautolog.sim.steps import BrokenInvariant, guarantee_of


class DrillFailed(Exception):  # noqa: N818  # it is a result of the run, not an error of the caller
    """A node of a drill has stopped because of a bug."""


class Drill(NamedTuple):
    """A drill, and the constants that it may replace: each with all names under which it is imported, and its tiny value."""

    run: Callable[[Stream, frozenset[Protection]], None]
    limits: Mapping[tuple[str, ...], int]
    every: int = 2
    """One of so many seeds has it."""


_OF_METADATA: Final[Mapping[tuple[str, ...], int]] = {
    ("core.runtime.slices.BUDGET",): 60,
    ("core.quorum.log._SEGMENT_BYTES",): 500,
    ("core.quorum.snapshots._RECORDS_A_BATCH",): 5,
}
_OF_CONNECTIONS: Final = {
    ("sim.transport.KERNEL_BYTES",): 600,
    ("net.server.connection.TURN",): 2,
    ("net.server.connection.MOST_UNSERVED",): 300,
    ("net.server.connection.MOST_UNSENT",): 500,
    ("net.server.connection.JOINED",): 100,
    ("net.server.answers.MOST_WAITING",): 3,
    ("net.server.receiving.SHARED_BYTES", "net.server.listener.SHARED_BYTES"): 512,
    ("net.server.receiving.SMALLEST_BYTES",): 16,
    ("net.server.connection.LARGE_REQUEST",): 100,
    ("core.runtime.queues.ANSWER_BYTES",): 300,
    ("core.runtime.queues.RECEIVING_BYTES",): 1000,
}
DRILLS: Final = {
    "quorum": Drill(lambda stream, without: QuorumDrill(stream, without).run(), _OF_METADATA, every=3),
    "controller": Drill(lambda stream, without: ControllerDrill(stream, without).run(), _OF_METADATA),
    "connections": Drill(lambda stream, _: ConnectionDrill(stream).run(), _OF_CONNECTIONS),
    "store": Drill(lambda stream, without: StoreDrill(stream, without).run(), {}, every=6),
    "ACLs": Drill(lambda stream, _: drill_acls(stream), {}),
}


def run_drills(choices: Choices, without: frozenset[Protection]) -> None:
    """Run the drills that a seed draws. Raises `BrokenInvariant`, or `DrillFailed` if a node stops with an ordinary exception."""
    for name, drill in DRILLS.items():
        stream = choices.stream(f"drill/{name}")
        try:
            if stream.below(drill.every) == 1:
                run_drill(name, stream, without)
        except Exception as error:
            if (guarantee := guarantee_of(error)) is None:
                raise DrillFailed(f"in the drill of the {name}: {type(error).__name__}: {error}") from error
            raise BrokenInvariant(1, f"in the drill of the {name}: {error}", guarantee) from error
    run_storage_drills(choices)


def run_drill(name: str, stream: Stream, without: frozenset[Protection] = frozenset()) -> None:
    """Run one drill, with some tiny limits. Raises `BrokenInvariant`, or the error that stops a node."""
    drill = DRILLS[name]
    with ExitStack() as stack:
        for constants in stream.some(list(drill.limits), 600_000):
            for constant in constants:
                stack.enter_context(patch(f"tautolog.{constant}", drill.limits[constants]))
        drill.run(stream, without)
