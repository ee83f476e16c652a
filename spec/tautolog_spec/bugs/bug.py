"""The type of an entry of the bug catalogue.

It contains names of models, guarantees and obligations, and imports none of them.
"""

from __future__ import annotations

from collections.abc import Mapping

import attrs

from tautolog_spec.fixes import Fix


@attrs.frozen
class Bug:
    """A historical bug, and how to reproduce it in a model.

    Attributes:
        fix: the fix; without it the bug appears.
        title: one line.
        description: what happened, in a few sentences, for readers who know Kafka but not this part of it.
        reported: the sources: KIP, Jira issue, paper or post-mortem, with a link where there is one.
        model: the model that shows the bug.
        guarantee: the violated guarantee of that model.
        bounds: the smallest instance that shows the bug, by name of a sort or of a bound.
        steps: the exact length of the shortest trace. For a liveness guarantee: the steps to the cycle and once around it.
        obligation: the proof obligation that fails, as `consecution commit leader_completeness`; empty if the solver finds none.
        proof: the model of that obligation, if it is not `model`.
        nightly: whether the search takes too long for every test run.

    """

    fix: Fix
    title: str
    description: str
    reported: str
    model: str
    guarantee: str
    bounds: Mapping[str, int]
    steps: int
    obligation: str = ""
    proof: str = ""
    nightly: bool = False

    @property
    def failing(self) -> str:
        """The failing obligation, with the name of its model if that is another one."""
        return f"{self.obligation} (of {self.proof})" if self.proof else self.obligation
