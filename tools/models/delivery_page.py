"""Generates the page about the designs of a worker: which guarantees each design keeps, and how the others are violated.

The page is computed from the designs, with proofs and explorations. If a result differs from the declaration of the design, this is an
error.
"""

from __future__ import annotations

from collections.abc import Sequence

import attrs

from tautolog_modelcheck.explore.search import explore
from tautolog_modelcheck.prove.obligations import prove
from tautolog_modelcheck.traces import Trace, event_text
from tautolog_spec.bugs.bug import Bug
from tautolog_spec.models.delivery.designs import BOUNDS, Design
from tautolog_spec.models.delivery.invariants import GUARANTEES

HEAD = """# Delivery guarantees of a worker

*Generated from the model [`delivery`](README.md), its proofs and its explorations. The proofs are about the model of each design,
not about the code of `tautolog.worker`.*

A worker reads a partition, applies the effect of each record to a sink, and commits offsets. It may crash between any two steps. It may
also lose the partition without knowing it. Its guarantees depend on where it stores its deduplication keys.

- *proved*: the guarantee holds for any number of workers, records and attempts, with crashes and rebalances.
- *n steps*: the shortest trace that violates the guarantee has n steps. The first one of each design is shown below.

A guarantee is violated as soon as its sentence is false. A worker that is still running could perhaps repair this, but that worker may
crash too. Each design is the model without one fix (`tautolog explore delivery --without FIX`)."""

ADVICE = """## Which design should I use?

- The sink is a database: use the **inbox in one transaction**. Write one row for each record, in the same transaction as the effect or
  the dead letter. This design needs no locks, no clock, and no order of commits.
- The sink only supports idempotency keys, for example a payment provider or an upsert: use the **idempotent sink**. Each effect is
  applied once. To repair a dead letter, use the same key.
- The sink can only compare numbers: use a **lease with fencing token**. It refuses late workers, but duplicates are possible.
- A **lease** alone makes duplicates less frequent, but it guarantees no more than *key after*, because the lease may expire too early.
- Use **key before** only if a lost effect is better than a duplicate. It loses records."""

MISTAKES = """## Mistakes that break the inbox too

In the model, the inbox keeps every guarantee. These mistakes violate one of them. Keep the deduplication keys for longer than any worker can be paused,
and for longer than the committed offset can be reset. `tautolog bugs FIX` describes each mistake, with its sources and its shortest trace."""


class DesignError(Exception):
    """A design does not have the declared guarantees."""


@attrs.frozen
class Cell:
    """The result for one guarantee of one design: proved, or the shortest trace that violates it."""

    guarantee: str
    trace: Trace | None

    def __str__(self) -> str:
        return f"{len(self.trace)} steps" if self.trace else "proved"


def check_design(design: Design) -> tuple[Cell, ...]:
    """Prove the guarantees of a design, and find the shortest traces that violate the others.

    Raises:
        DesignError: a result differs from the declaration.

    """
    failed = prove(design.model(), strict=False).failed
    if failed:
        raise DesignError(f"{design.name}: {', '.join(str(one.obligation) for one in failed)} not proved")
    return tuple(_cell(design, guarantee.name) for guarantee in GUARANTEES)


def _cell(design: Design, guarantee: str) -> Cell:
    steps = design.breaks.get(guarantee)
    if steps is None:
        return Cell(guarantee, None)
    found = explore(design.with_guarantee(guarantee), BOUNDS, strict=False)
    if found.trace is None or len(found.trace) != steps:
        raise DesignError(f"{design.name}: a trace of {steps} steps should violate {guarantee}, found {found.verdict}")
    return Cell(guarantee, found.trace)


def delivery_page(designs: Sequence[Design], bugs: Sequence[Bug]) -> str:
    """The page: the designs, and the bugs of workers that violate a guarantee of the inbox."""
    rows = [(design, check_design(design)) for design in designs]
    columns = ("design", *(one.name.replace("_", " ") for one in GUARANTEES))
    table = [f"| {' | '.join(columns)} |", f"|{'---|' * len(columns)}"]
    table += [f"| {' | '.join((design.name, *map(str, cells)))} |" for design, cells in rows]
    guarantees = "\n".join(f"- **{one.name.replace('_', ' ')}**: {one.meaning} ({one.source})" for one in GUARANTEES)
    bounds = ", ".join(f"{name} = {number}" for name, number in BOUNDS.items())
    note = f"The shortest traces are found in the instance {bounds}."
    protections = {design.lacks for design in designs}
    mistakes = [bug for bug in bugs if bug.model == "delivery" and bug.fix not in protections]
    parts = [HEAD, "\n".join(table), guarantees, note, ADVICE, *(_section(*row) for row in rows)]
    parts += [MISTAKES, *map(_mistake, mistakes)]
    return "\n\n".join(parts) + "\n"


def _mistake(bug: Bug) -> str:
    return f"- {bug.title}. This violates **{bug.guarantee.replace('_', ' ')}** (`{bug.fix}`)."


def _section(design: Design, cells: tuple[Cell, ...]) -> str:
    without = f"`--without {design.lacks}`" if design.lacks else "all fixes"
    lines = [f"## {design.name[0].upper()}{design.name[1:]}", "", f"{design.meaning} ({without})"]
    if first := next(((cell.guarantee, cell.trace) for cell in cells if cell.trace is not None), None):
        guarantee, trace = first
        model = design.with_guarantee(guarantee)
        lines += ["", f"**{guarantee.replace('_', ' ')}** is violated:", "", "```"]
        lines += [f"{number:2}  {event_text(model, event)}" for number, (event, _) in enumerate(trace.steps, 1)]
        lines.append("```")
    return "\n".join(lines)
