"""`tautolog replay`: run the plan of a simulated failure again."""

from __future__ import annotations

import posixpath
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import attrs
import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import Usage

if TYPE_CHECKING:
    from tautolog.sim.plan import Plan


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("path", metavar="PLAN|FIX", type=option_types.Path(path_type=Path))
@click.option("--with", "fixes", multiple=True, metavar="FIX", help="Enable a protection that the plan disables.")
@click.option(
    "--html", "page", metavar="FILE", type=option_types.Path(path_type=Path), help="Draw the run as an HTML page."
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
def replay(path: Path, *, fixes: tuple[str, ...], page: Path | None, as_json: bool) -> int:
    """Replay a failure from the PLAN file that `tautolog simulate` or a stateful test saved.

    The same version of Tautolog gives the same run, with the same digest. Otherwise the command says what differs.

    Given the name of a protection (FIX), the command disables it and reproduces the known bug.

    Exit codes: 0 the run holds, 1 the violation is reproduced, 2 the result is unknown.
    """
    from tautolog.campaign.old_names import TESTS_OF_DRILLS
    from tautolog.campaign.plans import differences, known_bug, run_plan
    from tautolog.cli.evidence.models import write
    from tautolog.cli.evidence.runs import fields, print_result
    from tautolog.core.runtime.protections import Protection
    from tautolog.drawing.page import render_page
    from tautolog.drawing.watching import Watch
    from tautolog.sim.plan import PlanError, read

    if page is not None:
        _check_page(page, path, as_json=as_json)
    try:
        known = known_bug(str(path)) if str(path) in Protection.__members__ else None
        plan = known or read(path)
    except PlanError as error:
        raise Usage(f"{error}{_advice(path)}") from error
    for name in fixes:
        if name not in plan.without:
            switched_off = ", ".join(plan.without) or "nothing"
            raise Usage(f"--with {name}: the plan does not switch off this protection; it switches off {switched_off}")
    watch = None if page is None else Watch()
    wanted = attrs.evolve(plan, without=[name for name in plan.without if name not in fixes])
    try:
        if "steps" in plan.workload:
            from tautolog.testing.stateful.replay import run_steps

            result, story = run_steps(wanted, watch)
        else:  # A client may leave with a feature that the user has removed. But a name that the user has typed must exist.
            result, story = run_plan(wanted, watch, all_clients=_clients_were_edited(plan)), []
    except PlanError as error:
        raise Usage(f"plan {path}: {error}") from error
    for kind in ("features", "clients"):
        if absent := [name for name in plan.workload.get(kind, []) if name not in result.plan.workload[kind]]:
            printing.problem(f"the plan names {kind} that this run does not have: {', '.join(absent)}")
    if (drill := plan.workload.get("drill")) is not None:
        printing.problem(
            f"the plan has failed in the drill {drill!r}, which this run does not have. That is a test now: "
            f"run `pytest {posixpath.normpath('tests/properties/' + TESTS_OF_DRILLS[drill])}` in a clone of Tautolog"
        )
    if page is not None and watch is not None:
        write(page, render_page(watch, result, f"{path.stem}: {result.outcome}"))
    is_real = "real" in plan.settings
    changes = (
        ["the steps come from real brokers, and have now run in the simulator"]
        if is_real
        else differences(plan, result.plan)
    )
    if as_json:
        printing.json_line({**fields(result, {}), "differences": changes})
    else:
        print_result(result, {})
        if "features" in plan.workload:  # the plan does not say when and where its faults strike
            for fault in result.struck:
                printing.line(f"  fault: {fault}")
        for line in story:
            printing.line(f"  {line}")
        if changes:
            printing.line(f"this is another run than before: {'; '.join(changes)}")
        else:
            printing.line("this is the same run as before")
    return (0 if drill is None else 2, 2, 1)[result.outcome]  # without its drill, the failure is not checked


def _clients_were_edited(plan: Plan) -> bool:
    return isinstance(plan.settings.get("checksums"), dict) and "clients" in (plan.edited() or ())


def _check_page(page: Path, plan: Path, *, as_json: bool) -> None:
    if as_json and str(page) == "-":
        raise Usage("--html - and --json both need standard output; give --html a file")
    with suppress(OSError):  # usually the page does not exist yet
        if page.samefile(plan):
            raise Usage(f"--html {page}: this would overwrite the plan; choose another file")


def _advice(path: Path) -> str:
    """The end of the message for something that is not a plan."""
    from tautolog.core.runtime.protections import Protection

    with suppress(OSError):
        if path.suffix in {".jsonl", ".html"} and path.with_suffix(".json").is_file():
            return f"; the plan of this run is {path.with_suffix('.json')}"
        if not path.exists() and any(str(path).upper() in name for name in Protection):
            return "; `tautolog simulate --without list` prints the full names of the protections"
    return ""
