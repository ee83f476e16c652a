"""The checks of steps."""

from __future__ import annotations

from tautolog.campaign.checks import Check
from tautolog.campaign.swarm.features import Mix
from tautolog.sim.world import World


def checks(world: World, mix: Mix) -> list[Check]:  # noqa: ARG001  # no check needs them yet
    """The checks of one run."""
    return []
