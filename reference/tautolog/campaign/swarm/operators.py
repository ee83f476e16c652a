"""The operators of a seed of `swarm`: clients that send admin requests."""

from __future__ import annotations

from tautolog.campaign.applications import AdminApplication
from tautolog.campaign.participants import Participants
from tautolog.campaign.swarm.features import Feature, Mix
from tautolog.sim.clients.admin import Admin


def add_operators(participants: Participants, mix: Mix) -> None:
    """Add the operators that this mix has."""
    if Feature.ADMIN in mix:
        make = participants.client(Admin, AdminApplication, request_timeout_ms=3 * mix.timeout_ms)
        participants.add(participants.others, "admin-1", make)
