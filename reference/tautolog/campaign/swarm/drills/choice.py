"""Chooses the drills of a seed, and runs them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final, NamedTuple

from tautolog.campaign.swarm.drills.acls import drill_acls
from tautolog.campaign.swarm.drills.connections import ConnectionDrill
from tautolog.campaign.swarm.drills.controller import ControllerDrill
from tautolog.campaign.swarm.drills.expecting import DrillFailed
from tautolog.campaign.swarm.drills.quorum import QuorumDrill
from tautolog.campaign.swarm.drills.storage import run_storage_drills
from tautolog.campaign.swarm.drills.store import StoreDrill
from tautolog.campaign.swarm.drills.turns import FEATURE_DRILLS, turns
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.protections import Protection
from tautolog.sim.choices import Choices, Stream
from tautolog.sim.guarantees import CheckFailed, guarantee_of


class Drill(NamedTuple):
    """A drill, and the tiny values that it may have for some fields of `NodeLimits`."""

    run: Callable[[Stream, frozenset[Protection], dict[str, int]], None]
    limits: Mapping[str, int]
    every: int = 2
    """One of so many seeds has it."""


def _connections(stream: Stream, _without: frozenset[Protection], tiny: dict[str, int]) -> None:
    kernel_bytes = tiny.pop("kernel_bytes", None)  # a limit of the machines
    ConnectionDrill(stream, NodeLimits(**tiny), kernel_bytes).run()


_OF_METADATA: Final = {"slice_cost": 60, "metadata_segment_bytes": 500, "snapshot_batch_records": 5}
_OF_CONNECTIONS: Final = {
    "kernel_bytes": 600,
    "requests_in_turn": 2,
    "unserved_bytes": 300,
    "unsent_bytes": 500,
    "joined_bytes": 100,
    "open_requests": 3,
    "shared_buffer_bytes": 512,
    "least_buffer_bytes": 16,
    "large_request_bytes": 100,
    "answer_bytes": 300,
    "receiving_bytes": 1000,
}
DRILLS: Final = {
    "quorum": Drill(
        lambda stream, without, tiny: QuorumDrill(stream, without, NodeLimits(**tiny)).run(), _OF_METADATA, every=3
    ),
    "controller": Drill(
        lambda stream, without, tiny: ControllerDrill(stream, without, NodeLimits(**tiny)).run(), _OF_METADATA
    ),
    "connections": Drill(_connections, _OF_CONNECTIONS),
    "store": Drill(lambda stream, without, _: StoreDrill(stream, without).run(), {}, every=6),
    "ACLs": Drill(lambda stream, *_: drill_acls(stream), {}),
}


def run_drills(choices: Choices, without: frozenset[Protection]) -> None:
    """Run the drills that a seed draws. Raises `CheckFailed`, or `DrillFailed` if a node stops with an ordinary exception."""
    for name, drill in DRILLS.items():
        stream = choices.stream(f"drill/{name}")
        if stream.below(drill.every) == 1:
            with _named(name):
                run_drill(name, stream, without)
    run_storage_drills(choices)


def run_feature_drill(name: str, choices: Choices, seed: int) -> None:
    """Run a drill of a feature as often as it is its turn in this seed. Raises like `run_drills`."""
    with _named(name):
        for stream in turns(name, choices.stream(f"drill/{name}"), seed):
            FEATURE_DRILLS[name].run(stream)


@contextmanager
def _named(name: str) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        if (guarantee := guarantee_of(error)) is None:
            raise DrillFailed(f"in the drill of the {name}: {type(error).__name__}: {error}") from error
        raise CheckFailed(1, f"in the drill of the {name}: {error}", guarantee) from error


def run_drill(name: str, stream: Stream, without: frozenset[Protection] = frozenset()) -> None:
    """Run one drill, with some tiny limits. Raises `CheckFailed`, or the error that stops a node."""
    if name in FEATURE_DRILLS:
        FEATURE_DRILLS[name].run(stream)
        return
    drill = DRILLS[name]
    drill.run(stream, without, {field: drill.limits[field] for field in stream.some(list(drill.limits), 600_000)})
