"""The result of one simulated run."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

import attrs

from tautolog.invariants.model_reports import ModelReport
from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan
from tautolog_checkers import Outcome, Verdict


@attrs.frozen
class Result:
    """The result of one run. `digest` covers the history and the brokers' disks, but no log message."""

    seed: int
    profile: str
    fsync: str
    digest: str
    history: bytes
    events: int
    virtual_ms: int
    steps: int
    faults: dict[str, int]
    reached: tuple[str, ...]
    """The rare situations of this run."""
    verdict: Verdict
    plan: Plan
    """The plan that runs this again."""
    traces: dict[str, bytes] = attrs.field(factory=dict)
    """The name of each model, and the trace of its events. Empty if the run was not traced."""
    struck: Sequence[Fault] = ()
    """The faults that have begun, each with its real time and its machines."""
    handlers: Collection[str] = ()
    """The handlers of requests that have run. Only `tautolog.campaign.coverage` measures them."""
    lines: Mapping[str, Collection[int]] = attrs.field(factory=dict)
    """In the same way, the lines that have run in each loaded file of the core."""
    preconditions: Mapping[str, int] = attrs.field(factory=dict)
    """In the same way, how often the precondition of each check was true."""
    seen: tuple[int, tuple[str, ...]] | None = None
    """The time in nanoseconds at which the violation has shown, and the clients that saw it. None means the end."""
    paths: Mapping[str, int] = attrs.field(factory=dict)
    """Like `handlers`: how many fetches and Produce requests have taken the short path, and the long one."""
    absent: Mapping[str, Sequence[str]] = attrs.field(factory=dict)
    """The `features`, `clients` and `members` that a replayed plan names, and that this run does not have."""
    models: Mapping[str, ModelReport] = attrs.field(factory=dict)
    """For each model, how many steps it has checked, why it has not checked the others, and what it has rejected."""

    @property
    def outcome(self) -> Outcome:
        """Holds, unknown or violated."""
        return self.verdict.outcome

    @property
    def replay(self) -> str:
        """The command that runs this seed again."""
        options = [f"--seeds {self.seed}..{self.seed}", f"--profile {self.profile}", f"--fsync {self.fsync}"]
        options += [f"--without {name}" for name in self.plan.without]
        return f"tautolog simulate {' '.join(options)}"
