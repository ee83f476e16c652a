"""`tautolog replay`: run the plan of a simulated failure again."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import attrs
import click

from tautolog.cli import option_types, printing, saved_files
from tautolog.cli.errors import Usage
from tautolog_files.outputs import HTML

if TYPE_CHECKING:
    from tautolog.campaign.run import Result
    from tautolog.campaign.tries import Reproduction
    from tautolog.drawing.watching import Watch
    from tautolog.sim.plan import Plan


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("path", metavar="PLAN|FIX", type=option_types.Path(path_type=Path))
@click.option("--with", "fixes", multiple=True, metavar="FIX", help="Enable a protection that the plan disables.")
@click.option(
    "--tries",
    metavar="N",
    type=click.IntRange(0, 1_000_000),
    help="If the replay does not reproduce the failure, try up to N runs with other seeds and slightly moved faults. "
    "The steps of a stateful test keep their placement, and get other timings.  [default: 100 if the run holds, but "
    "differs from the saved failure, or if a FIX stays disabled; otherwise 0]",
)
@click.option(
    "--out", metavar="FILE", type=option_types.Output(saved_files.PLAN), help="Save the plan of the run that fails."
)
@click.option("--html", "page", metavar="FILE", type=option_types.Output(HTML), help="Draw the run as an HTML page.")
@click.option(
    "--trace",
    metavar="DIR",
    type=option_types.Path(path_type=Path),
    help="Write the run as a trace of model events to DIR/SEED-MODEL.jsonl. 'tautolog conform' checks these files.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
def replay(
    path: Path,
    *,
    fixes: tuple[str, ...],
    tries: int | None,
    out: Path | None,
    page: Path | None,
    trace: Path | None,
    as_json: bool,
) -> int:
    """Replay a failure from the PLAN file that `tautolog simulate` or a stateful test saved.

    The same code gives the same run, with the same digest. Otherwise the command says what differs. A different run that holds does not
    show a fix, because its faults may miss the bug. So the command then looks for the failure in other runs (--tries).

    Given the name of a protection (FIX), the command disables it and reproduces the known bug. If no try shows it, the result is unknown.

    Exit codes: 0 the runs hold, 1 a run is violated, 2 the result is unknown.
    """
    from tautolog.campaign.plans import known_bug
    from tautolog.cli.evidence import runs
    from tautolog.cli.evidence.models import write
    from tautolog.core.runtime.protections import Protection
    from tautolog.drawing.page import render_page
    from tautolog.drawing.watching import Watch
    from tautolog.sim.plan import PlanError, read
    from tautolog.sim.tying import TRIES
    from tautolog_checkers import Outcome

    if as_json and str(page) == "-":
        raise Usage("--html - and --json both need standard output; give --html a file")
    if out is not None:
        _check_out(out)
    try:
        known = known_bug(str(path)) if str(path) in Protection.__members__ else None
        plan = known or read(path)
    except PlanError as error:
        raise Usage(f"{error}{_advice(path)}") from error
    wanted = _with_fixes(plan, fixes)
    if trace is not None:
        runs.make_folder(trace, "--trace")
    must_fail = known is not None and str(path) in wanted.without
    has_drill = "drill" in plan.workload
    watch = None if page is None else Watch()
    try:  # A client may leave with a feature that the user has removed. But a name that the user has typed must exist.
        result, story = _run(wanted, watch, all_clients=_clients_were_edited(plan), traced=trace is not None)
    except PlanError as error:
        raise Usage(f"plan {path}: {error}") from error
    _warn_of_missing_parts(plan, result)
    changes = _changes(plan, result) if known is None else [f"{name} is enabled" for name in fixes]
    if tries is None:
        is_saved_failure = bool(known or plan.digest or "guarantee" in plan.settings)
        may_be_missed = is_saved_failure and bool(changes) and result.outcome is Outcome.HOLDS
        tries = TRIES if (must_fail or may_be_missed) and not has_drill else 0
        if tries and may_be_missed:
            printing.line(f"the replay holds, but may have missed the bug: making up to {tries} tries", err=True)
    found, doubt = _search(wanted, result, tries, differs=bool(changes))
    if found.result is not result:  # the tries keep no picture, no story and no traces
        watch = None if page is None else Watch()
        result, story = _run(found.plan, watch, traced=trace is not None)
    if must_fail:
        doubt = f"{path} is disabled, but no run has shown its bug"
    if doubt and result.outcome is Outcome.HOLDS:
        result = attrs.evolve(result, verdict=attrs.evolve(result.verdict, outcome=Outcome.UNKNOWN, reason=doubt))
    if page is not None and watch is not None:
        write(page, render_page(watch, result, f"{path.stem}: {result.outcome}"))
    if trace is not None:
        _write_traces(result, trace)
    files = {}
    if out is not None and result.outcome is Outcome.VIOLATED:
        runs.write(out, result.plan.text().encode())
        files["plan"] = out
    elif out is not None:
        printing.problem(f"{out} was not written, because no run is violated")
    if as_json:
        searched = {"tries": found.tries, "reproduced": found.is_reproduced} if tries else {}
        printing.json_line({**runs.fields(result, files), "differences": changes, **searched})
    else:
        runs.print_result(result, files)
        if result.outcome is not Outcome.VIOLATED:
            runs.print_models(result.models, "  ")
        if "features" in plan.workload or found.plan is not wanted or any(fault.on for fault in plan.faults):
            for fault in result.struck:  # the plan does not say when and where these faults strike
                printing.line(f"  fault: {fault}")
        for line in story:
            printing.line(f"  {line}")
        if changes:
            relation = "differs from the" if plan.digest or known else "cannot be compared with a"
            printing.line(f"the replay {relation} saved run: {'; '.join(changes)}")
        elif known is None:
            printing.line("the replay matches the saved run")
        _print_tries(found, tries)
    return (2 if has_drill else 0, 2, 1)[result.outcome]  # without its drill, the failure is not checked


def _search(plan: Plan, replayed: Result, tries: int, *, differs: bool) -> tuple[Reproduction, str]:
    """Look for the failure in other runs. Also say why it would prove nothing if all of them held."""
    from tautolog.campaign.tries import reproduce

    injected = set(replayed.faults)

    def run_try(variation: Plan) -> Result:
        result, _ = _run(variation)
        injected.update(result.faults)
        return result

    found = reproduce(plan, tries, run_try, replayed, partial(_tries, replayed=replayed.plan))
    if plan.faults and not injected:
        return found, "no run has injected a fault; if their events can no longer happen, remove them from the plan"
    if differs and tries and not found.tries:
        return found, "the plan cannot run with other seeds; --tries 0 accepts the replay alone"
    return found, ""


def _with_fixes(plan: Plan, fixes: tuple[str, ...]) -> Plan:
    for name in fixes:
        if name not in plan.without:
            switched_off = ", ".join(plan.without) or "nothing"
            raise Usage(f"--with {name}: the plan does not disable this protection; it disables {switched_off}")
    return attrs.evolve(plan, without=[name for name in plan.without if name not in fixes])


def _run(
    plan: Plan, watch: Watch | None = None, *, all_clients: bool = False, traced: bool = False
) -> tuple[Result, list[str]]:
    """Return the result, and the lines that tell the steps of a stateful test."""
    from tautolog.campaign.plans import run_plan

    if "steps" in plan.workload:
        from tautolog.testing.stateful.findings.replay import run_steps

        return run_steps(plan, watch, traced=traced)
    return run_plan(plan, watch, all_clients=all_clients, traced=traced), []


def _write_traces(result: Result, folder: Path) -> None:
    """The verdict stays that of the plan, so a trace that ends early is only a warning."""
    from tautolog.cli.evidence import runs
    from tautolog.invariants.refinement.lines import why_shortened

    runs.write_traces(result, folder)
    rejected = {model for model, report in result.models.items() if report.rejection is not None}
    if not result.traces:
        printing.problem(f"{folder} got no trace, because no model describes a step of this run")
    elif reason := why_shortened({model: file for model, file in result.traces.items() if model not in rejected}):
        printing.problem(reason)


def _tries(plan: Plan, replayed: Plan) -> Iterator[Plan]:
    from tautolog.sim.tying import variations

    if "steps" in plan.workload:
        from tautolog.testing.stateful.findings.replay import tries_of

        return tries_of(plan, replayed)
    return variations(plan)


def _warn_of_missing_parts(plan: Plan, result: Result) -> None:
    absent = dict(result.absent)
    if "clients" in absent and "features" not in plan.workload and plan.edited() == []:
        del absent["clients"]  # a saved plan of a fixed workload keeps the clients that only other seeds have
    for entry, names in absent.items():
        text = f"the plan names {entry} that this run does not have: {', '.join(names)}"
        if entry == "members":
            text += "; a member needs a name such as group-1-member-4, and must be in 'clients' too"
        printing.problem(text)
    missed = Counter(fault.kind for fault in plan.faults) - Counter(result.faults)
    if missed and not result.outcome:  # a violation can end a run before its faults, and a fix can remove their event
        printing.problem(f"the plan has faults that this run did not inject: {', '.join(missed.elements())}")
    if (drill := plan.workload.get("drill")) is not None:
        text = f"a replay cannot show this failure, because the drill {drill!r} that found it is now a test"
        if drill == "store":  # the plans of three known bugs name it
            text += ": run `pytest tests/simulation/campaign/test_store_claim.py` in a clone of Tautolog"
        printing.problem(text)


def _changes(plan: Plan, result: Result) -> list[str]:
    from tautolog.campaign.plans import differences

    if "real" in plan.settings:
        return ["the steps come from real brokers, and have now run in the simulator"]
    return differences(plan, result.plan)


def _print_tries(found: Reproduction, allowed: int) -> None:
    from tautolog_checkers import Outcome

    guarantee = found.plan.settings.get("guarantee")
    if found.is_reproduced:
        if found.tries and guarantee is None:
            printing.line(
                f"violated in try {found.tries}; the plan does not record which guarantee the saved run broke"
            )
        elif found.tries:
            printing.line(f"reproduced in try {found.tries}, with another seed or slightly moved faults")
        return
    if allowed:
        fewer = "; the plan cannot run with most other seeds" if found.tries < allowed else ""
        printing.line(f"not reproduced in {found.tries} {'try' if found.tries == 1 else 'tries'}{fewer}")
    if found.result.outcome is Outcome.VIOLATED:
        printing.line(f"the saved run broke a different guarantee: {guarantee}")


def _check_out(out: Path) -> None:
    """The tries can take minutes, so a wrong path is refused before them."""
    if str(out) == "-" or os.path.isdir(out) or not os.path.isdir(out.parent):  # noqa: PTH112  # `is_dir` can raise
        raise Usage(f"--out {out}: expected the name of a file in an existing directory")


def _clients_were_edited(plan: Plan) -> bool:
    return isinstance(plan.settings.get("checksums"), dict) and "clients" in (plan.edited() or ())


def _advice(path: Path) -> str:
    """The end of the message for something that is not a plan."""
    from tautolog.core.runtime.protections import Protection

    with suppress(OSError):
        if not path.exists() and any(str(path).upper() in name for name in Protection):
            return "; `tautolog simulate --without list` prints the full names of the protections"
    return saved_files.advice(path, saved_files.PLAN)
