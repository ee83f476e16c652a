"""The attributes that the result of a run had in the first release. New code does not use them."""

from __future__ import annotations

from typing import Any

from tautolog_checkers import Verdict


class OldResult:
    """The base class of `Result`."""

    __slots__ = ()

    reason = property(lambda self: self.verdict.reason)
    operations = property(lambda self: self.verdict.operations)

    @property
    def verdicts(self: Any) -> tuple[Verdict, ...]:
        """The verdict of each checker. Today there is one."""
        return (self.verdict,)

    @property
    def replay(self: Any) -> str:
        """The command that runs this seed again."""
        without = "".join(f" --without {name}" for name in self.plan.without)
        return (
            f"tautolog simulate --seeds {self.seed}..{self.seed} --profile {self.profile} --fsync {self.fsync}{without}"
        )
