"""Runs one seed and checks its history. `tautolog.campaign.runs` has the kinds of runs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import attrs

from tautolog.campaign.profiles import Profile
from tautolog.campaign.runs.base import BaseRun, RunOptions
from tautolog.campaign.runs.fixed import FixedRun
from tautolog.campaign.runs.healing import HealingRun
from tautolog.campaign.runs.result import Result as Result  # noqa: PLC0414  # the docs show it here
from tautolog.campaign.runs.swarm import SwarmRun, mix_of
from tautolog.campaign.swarm.features import Focus, Mix
from tautolog.common.garbage import rare_collections
from tautolog.invariants.choice import Checks
from tautolog.invariants.refinement.lines import why_shortened
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Choices, Seeded
from tautolog_checkers import Outcome


def make_run(
    choices: Choices,
    profile: Profile,
    fsync: Fsync | None,
    *,
    mix: Mix | None = None,
    members: Mapping[str, Mapping[str, Any]] | None = None,
    blackouts: bool | None = None,
    **options: Any,
) -> BaseRun:
    """The run of a profile, with the `options` of `RunOptions`.

    The profile `swarm` draws its `mix`, unless it gets one, and also `fsync` if that is None. `members` and `blackouts`
    are those of `FixedRun`.
    """
    common = RunOptions(**options)
    if mix is None and not profile.swarm:
        return FixedRun(choices, profile, fsync or Fsync.ALWAYS, common, members=members, blackouts=blackouts)
    if not profile.swarm or members or blackouts is not None:
        raise ValueError("only a drawn workload has a mix, and only a fixed one has members and blackouts")
    if mix is None:
        mix = mix_of(choices, profile, fsync, common.seed)
    kind = HealingRun if mix.focus is Focus.HEALING else SwarmRun
    return kind(choices, profile, mix, common)


class RunFailed(Exception):  # noqa: N818  # it is a bug, not an error of the caller
    """A run failed without a verdict, because of a bug in the simulator or its clients. The text has the seed."""


@rare_collections()  # until the run is garbage, so that the next collection frees it instead of keeping it
def run_seed(
    seed: int,
    profile: Profile,
    fsync: Fsync | None = None,
    without: Iterable[str] = (),
    *,
    traced: bool = False,
    checks: Checks | None = None,
) -> Result:
    """Run one seed of a profile. Without `fsync`, the brokers use `always`, unless the profile chooses otherwise."""
    policy = fsync if profile.fsync is None else Fsync(profile.fsync)
    try:
        run = make_run(Seeded(seed), profile, policy, seed=seed, without=without, traced=traced, checks=checks)
        result = run.execute()
    except Exception as error:
        raise RunFailed(f"seed {seed}, profile {profile.name}, fsync {policy or 'default'}: {error}") from error
    if result.outcome is Outcome.HOLDS and (reason := why_shortened(result.traces)):
        return attrs.evolve(result, verdict=attrs.evolve(result.verdict, outcome=Outcome.UNKNOWN, reason=reason))
    return result
