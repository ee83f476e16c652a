"""A run whose seed draws its brokers, features and settings."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from functools import partial
from typing import Any, Final

import attrs

from tautolog.campaign import sharing
from tautolog.campaign.allowances import OF_REWINDS, ExpiryAllowances
from tautolog.campaign.profiles import Profile
from tautolog.campaign.runs.base import BaseRun, RunOptions
from tautolog.campaign.swarm import settings, shipped
from tautolog.campaign.swarm.clients import Swarm
from tautolog.campaign.swarm.ending import SwarmEnding
from tautolog.campaign.swarm.faults import prepare_world
from tautolog.campaign.swarm.features import Feature, Focus, Mix, draw_mix
from tautolog.campaign.swarm.interruptions import Interruptions
from tautolog.campaign.swarm.pairs import planned_mix
from tautolog.campaign.swarm.tolerance import Tolerance
from tautolog.invariants.choice import Checks
from tautolog.invariants.refinement.cluster import DEFAULT_MODELS
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Choices
from tautolog.sim.faults import Fault
from tautolog.sim.world import World

_AUTO_MIN_INSYNC_PPM: Final = 400_000


def _focus(choices: Choices, profile: Profile, fsync: Fsync | None) -> Focus | None:
    """Draw whether a seed has one of the focuses whose faults may lose records."""
    if choices.stream("mix/absences").happens(profile.absences_ppm):
        return Focus.ABSENCES
    if choices.stream("mix/healing").happens(profile.healing_ppm):
        return Focus.HEALING
    if fsync in {None, Fsync.INTERVAL} and choices.stream("mix/blackout").happens(profile.blackout_ppm):
        return Focus.BLACKOUT
    return None


def mix_of(choices: Choices, profile: Profile, fsync: Fsync | None, seed: int) -> Mix:
    """Draw the mix of a seed, and also its `fsync` if that is None."""
    if profile.all_features and (planned := planned_mix(choices, seed, fsync)) is not None:
        return planned
    mix = draw_mix(choices, fsync, focus=_focus(choices, profile, fsync))
    may_mix = mix.fsync is Fsync.INTERVAL and mix.focus is not Focus.HEALING
    may_be_auto = mix.focus is Focus.BLACKOUT or not mix.needs_two_in_sync
    may_be_auto = may_be_auto and mix.focus not in {Focus.ABSENCES, Focus.HEALING}  # their checks use the number
    return attrs.evolve(
        mix,
        shipped=shipped.draw_subjects(choices.stream("mix/shipped"), mix),
        mixed_fsync=may_mix and choices.stream("mix/mixed-fsync").happens(profile.mixed_fsync_ppm),
        auto_min_insync=may_be_auto and choices.stream("mix/auto-min-insync").happens(_AUTO_MIN_INSYNC_PPM),
    )


class DrawnRun(BaseRun):
    """What `SwarmRun` and `HealingRun` share: a mix, with its settings and limits."""

    mix: Mix

    def __init__(self, choices: Choices, profile: Profile, mix: Mix, options: RunOptions) -> None:
        self.mix = attrs.evolve(mix, settings={**settings.broker_settings(choices, mix), **(options.configs or {})})
        profile = attrs.evolve(profile, brokers=mix.brokers, seconds=mix.seconds)
        super().__init__(World(choices, settings.limits(choices, self.mix)), profile, mix.fsync, options)

    def _has_transactions(self) -> bool:
        return self.mix.transactions

    def _workload(self) -> dict[str, Any]:
        return self.mix.as_json()

    def _about(self) -> dict[str, Any]:
        limits = settings.tiny(self.world.limits)
        return {**super()._about(), **self.mix.as_json(), "configs": self.mix.settings, "limits": limits}

    def _run_with(self, _faults: Sequence[Fault], /) -> None:
        self.world.run_for(self.profile.seconds * 1000)  # the last phase ends the faults

    def _shared_records(self) -> Mapping[int, Container[int]] | None:
        if not self.mix.transactions:
            return None
        return {index: offsets for (topic, index), offsets in self.shared.read.items() if topic == sharing.TOPIC}


class SwarmRun(DrawnRun):
    """Its faults stay within the guarantees, except for the power cuts of the focus `blackout`."""

    participants: Swarm

    def __init__(self, choices: Choices, profile: Profile, mix: Mix, options: RunOptions) -> None:
        super().__init__(choices, profile, mix, options)
        self.participants = Swarm(self.world, self.shared, self.mix, self._make_broker)
        prepare_world(self.world, [broker.name for broker in self.participants.brokers])
        self._has_blackouts = mix.focus is Focus.BLACKOUT
        self.checks = Checks.ALL if self._has_blackouts else options.checks or Checks.ALL
        rules = [partial(ExpiryAllowances, shared=self.shared)] if Feature.GROUP_EXPIRY in mix else []
        has_models = self.checks is Checks.ALL and not self._has_blackouts  # they lose no committed record
        self._attach_inner_checks(*rules, usual_models=DEFAULT_MODELS if has_models else ())

    def _rules(self) -> str:
        if Feature.GROUP_EXPIRY in self.mix and self.checks is not Checks.ALL:
            # Only the checks inside the brokers can name the expired offsets.
            return f"{super()._rules()},allow={'+'.join(OF_REWINDS)}"
        return super()._rules()

    def _tolerance(self) -> Tolerance:
        return Tolerance(self.world, self.mix)

    def _end(self) -> list[str]:
        interruptions = self._observer.rule(Interruptions) if self.checks is Checks.ALL else None
        return SwarmEnding(self.participants, self.nemesis, interruptions).run(self._attached.before_restart)
