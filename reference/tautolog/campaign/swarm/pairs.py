"""Some seeds of `swarm` have features that are planned, so that each pair of features meets early. Rare ones would need hundreds of seeds.

The features form seven groups, and a seed has three of them: a line of the Fano plane. Seven such seeds have each pair of groups once.
"""

from __future__ import annotations

from typing import Final

from tautolog.campaign.swarm.features import Feature, Mix, draw_mix
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Choices, Seeded

EVERY: Final = 4
_GROUPS: Final = 7
_LINE: Final = (0, 1, 3)
SEEDS_FOR_ALL_PAIRS: Final = EVERY * (_GROUPS + 1)
_RIVALS: Final = (Feature.COPYING, Feature.GROUP_EXPIRY)
"""The first excludes the second. They meet in the first line, which therefore comes again without the first."""


def planned_mix(choices: Choices, seed: int, fsync: Fsync | None) -> Mix | None:
    """Return the mix of a seed, or None if it draws its own."""
    if seed % EVERY != EVERY - 1:
        return None
    block, line = divmod(seed // EVERY, _GROUPS + 1)
    stream = Seeded(block).stream("pairs")
    others = [one for one in Feature if one not in {*_RIVALS, Feature.EARLY_ABORTS}]
    order = [*_RIVALS, *sorted(others, key=lambda _: stream.below(1 << 30))]
    features = {one for step in _LINE for one in order[(line + step) % _GROUPS :: _GROUPS]}
    if line == _GROUPS:
        features.remove(_RIVALS[0])
    return draw_mix(choices, fsync, features={*features, Feature.EARLY_ABORTS}, brokers=3, seconds=3)
