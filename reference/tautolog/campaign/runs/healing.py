"""A run with the focus `healing`, whose faults go beyond the guarantees (`tautolog.campaign.healing`)."""

from __future__ import annotations

import attrs

from tautolog.campaign.healing.ending import HealingEnding
from tautolog.campaign.healing.workload import HEALING_RULES, Healing
from tautolog.campaign.profiles import Profile
from tautolog.campaign.runs.base import RunOptions
from tautolog.campaign.runs.swarm import DrawnRun
from tautolog.campaign.swarm.features import Mix
from tautolog.invariants.choice import Checks
from tautolog.sim.choices import Choices
from tautolog_checkers.verdict import Outcome, Verdict, nothing_to_check


class HealingRun(DrawnRun):
    """Its clients may get any error, also from a clone that is none of the brokers, so no check sees responses."""

    participants: Healing

    def __init__(self, choices: Choices, profile: Profile, mix: Mix, options: RunOptions) -> None:
        super().__init__(choices, profile, mix, options)
        self.participants = Healing(self.world, self.shared, self.mix, self._make_broker)
        self.checks = Checks.ALL
        self._has_checked_batches = False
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
        self._has_checked_batches = bool(self.participants.ledger.owed())
        return []

    def _check_history(self) -> Verdict:
        """The ending also checks the batches of clients that keep no history, so the history may have no result."""
        verdict = super()._check_history()
        if self._has_checked_batches and verdict.reason in {nothing_to_check(0), nothing_to_check(1)}:
            return attrs.evolve(verdict, outcome=Outcome.HOLDS, reason="the cluster accounts for its records")
        return verdict
