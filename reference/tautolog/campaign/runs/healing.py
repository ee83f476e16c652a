"""A run with the focus `healing`, whose faults go beyond the guarantees (`tautolog.campaign.healing`)."""

from __future__ import annotations

from tautolog.campaign.healing.ending import HealingEnding
from tautolog.campaign.healing.workload import HEALING_RULES, Healing
from tautolog.campaign.profiles import Profile
from tautolog.campaign.runs.base import RunOptions
from tautolog.campaign.runs.swarm import DrawnRun
from tautolog.campaign.swarm.features import Mix
from tautolog.invariants.choice import Checks
from tautolog.sim.choices import Choices


class HealingRun(DrawnRun):
    """Its clients may get any error, also from a clone that is none of the brokers, so no check sees responses."""

    participants: Healing

    def __init__(self, choices: Choices, profile: Profile, mix: Mix, options: RunOptions) -> None:
        super().__init__(choices, profile, mix, options)
        self.participants = Healing(self.world, self.shared, self.mix, self._make_broker)
        self.checks = Checks.ALL
        self._attach([self.participants.observer])

    def _rules(self) -> str:
        return HEALING_RULES

    def _reported(self, process: str, level: str, text: str) -> None:
        super()._reported(process, level, text)
        if level != "info":
            self.participants.ledger.warned(text)

    def _end(self) -> list[str]:
        ending = HealingEnding(self.participants, self.nemesis)
        self._attached.run([lambda _: ending.run()])
        return []
