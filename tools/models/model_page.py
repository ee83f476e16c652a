"""Generates the Markdown pages: one for each model, the overview, and the results of the mutation tests."""

from __future__ import annotations

from collections.abc import Sequence

from tautolog_modelcheck.analysis import Analysis, fingerprint
from tautolog_modelcheck.mutation import MutantResult
from tautolog_spec.bugs import BUGS
from tautolog_spec.language.lint import cycles
from tautolog_spec.language.models import Action, Invariant, Lemma, Model
from tautolog_spec.language.words import formula_text, update_text
from tautolog_spec.models import load
from tautolog_spec.models.reasons import BY_CONSTRUCTION
from tautolog_spec.models.requests import REQUESTS
from tools.markdown import table
from tools.models.stored import stored_analyses

FEW_STATES = 25_000
"""Each test run explores the instances with fewer states. `make nightly` explores all."""
OVERVIEW = """# Proved, explored, simulated

*Generated from `spec/tautolog_spec/models/`. `make docs` adds a page for each model, with its actions, relations and
guarantees, a comparison of worker designs, and the results of the mutation tests.*

- **Proved**: the guarantee holds for any number of replicas, epochs and offsets. `tautolog prove` checks it by
  induction, with z3.
- **Explored**: the guarantee holds in every reachable state of the finite instances on the model's page.
- **Simulated**: the models leave out bytes on disk, timers, network frames and clients. The simulator and the tests
  check many runs with these, but prove nothing.

Proofs and explorations are about the model, not about the running broker.
[Traces](../../reference/traces.md#checked-runs) tie the two together, as
[the tutorial](../../tutorial/prove-and-break-a-rule.md) shows for one rule."""

ASSUMPTIONS = """## The models

The proofs of replication assume that no log is compacted, and that replicas can compare their logs from the first
offset on. In `replication-healing` and `remote-storage`, an offset expires for ever, so they say nothing about a new
record that gets a deleted offset after an unclean election. `replication-cleanup` has start offsets, gaps and such
records, but it is only explored."""

LEMMAS = (
    "A lemma holds before each step of one action. The prover derives it from the guard, the invariants and the earlier lemmas, "
    "and then assumes it for the other obligations of this action."
)

MUTATIONS = """# Mutation tests of the models

*Generated from the models and their stored analysis.*

Does a model contain parts that no check needs? The mutation tests remove one part at a time and find out which check fails then. A part is
one conjunct of a guard, or one update. The columns of the table are the checks:

| check | what fails without the part |
|---|---|
| proof | a proof obligation has a counterexample |
| guarantee | a finite instance violates a guarantee |
| auxiliary | a finite instance violates an auxiliary invariant |
| liveness | a fair run violates a liveness guarantee |
| reachability | a state that must be reachable is not reachable |
| count | a finite instance has another number of states |
| bug | without the part the action is the same as without one of the fixes, and the bug catalogue shows the consequence |
| implied | nothing: the other parts imply this one (proved by z3, or checked in every state of every instance) |
| redundant | nothing: the model states why it has this part |

`python -m tautolog_modelcheck.mutation MODEL [ACTION...]` runs the tests again."""

STALE = "*This analysis is of an earlier version of the model.*"


def render() -> dict[str, str]:
    """The page that the repository keeps, by its path in `docs/`."""
    return {"explanation/models/README.md": overview([load(name) for name in stored_analyses()])}


def details() -> dict[str, str]:
    """The long pages, which `make docs` adds to the site."""
    known = [(load(name), analysis) for name, analysis in stored_analyses().items()]
    return {
        **{f"explanation/models/{model.name}.md": model_page(model, analysis) for model, analysis in known},
        "explanation/models/mutations.md": mutation_page(known),
    }


def model_page(model: Model, analysis: Analysis | None = None) -> str:
    """The page of one model."""
    parts = [
        f"# {model.title}",
        f"*Model `{model.name}`. This generated page makes claims [about the model](README.md), not about the running code.*",
        model.description.strip(),
        *_claims(model),
        "## Variables",
        table(
            ("relation", "kind", "meaning"),
            [(f"`{one}`", one.kind.value, one.meaning) for one in model.relations],
        ),
        "## Actions",
        *(_action(act) for act in model.actions),
        *_requests(model),
        "## Guarantees",
        *(_invariant(one) for one in model.invariants if one.is_safety),
    ]
    helpers = [one for one in model.invariants if not one.is_safety]
    if helpers:
        parts += ["## Auxiliary invariants", *(_invariant(one) for one in helpers)]
    if model.lemmas:
        parts += ["## Lemmas", LEMMAS, *(_lemma(one) for one in model.lemmas)]
    if model.reachable or model.liveness:
        parts += ["## Reachability and liveness", *_possible(model)]
    shown = [one for one in BUGS if one.model == model.name]
    if shown:
        rows = [(f"`{one.fix}`", one.title, one.guarantee, one.steps, one.failing or "—") for one in shown]
        columns = ("without the fix", "bug", "violated guarantee", "steps", "failing obligation")
        parts += [
            "## Bugs in this model",
            "`tautolog bugs FIX` describes a bug and finds its shortest trace.",
            table(columns, rows),
        ]
    if model.proved and analysis is not None and analysis.dependencies:
        parts += ["## Structure of the proof", *_dependencies(model, analysis)]
    if model.proved:
        parts += ["## Quantifier alternations", *_alternations(model)]
    return "\n\n".join(parts) + "\n"


def _claims(model: Model) -> list[str]:
    count = sum(one.is_safety for one in model.invariants)
    safety = f"{count} safety guarantee{'s' * (count != 1)}"
    if model.proved:
        text = (
            f"**Proved** for any number of elements of every sort: {safety}. The conjunction of "
            f"{len(model.invariants)} invariants is inductive; this takes {_obligations(model)} obligations."
        )
    else:
        text = f"**Explored**, not proved: {safety}."
    rows = [
        (
            ", ".join(f"{name} = {number}" for name, number in one.bounds.items()),
            f"{one.distinct:,}{', with symmetry reduction' if one.symmetric else ''}",
            one.depth,
            "in every test run" if one.distinct < FEW_STATES else "nightly",
            "safety and liveness" if one.live else "safety",
        )
        for one in model.configurations
    ]
    fixes = ", ".join(f"`{name}`" for name in model.fixes) or "none"
    return [
        text,
        "Explored instances:",
        table(("bounds", "distinct states", "depth", "tested", "checks"), rows),
        f"Fixes: {fixes}.",
    ]


def _requests(model: Model) -> list[str]:
    rows = [(f"`{act}`", request) for act, request in REQUESTS.get(model.name, {}).items()]
    return ["## Actions and Kafka requests", table(("action", "request or step in Kafka"), rows)] if rows else []


def _possible(model: Model) -> list[str]:
    parts = [f"**{one.name}**: {one.meaning}\n\n```\n{formula_text(one.formula)}\n```" for one in model.reachable]
    for one in model.liveness:
        lines = (f"from      {formula_text(one.trigger)}", f"finally   {formula_text(one.goal)}")
        fair = f"if fair   {', '.join(one.fair) or '(no action)'}"
        parts.append(f"**{one.name}** ({one.source}): {one.meaning}\n\n" + "\n".join(["```", *lines, fair, "```"]))
    return parts


def _dependencies(model: Model, analysis: Analysis) -> list[str]:
    """The dependencies between the invariants: a graph for the guarantees, and a table for all."""
    guarantees = [one.name for one in model.invariants if one.is_safety]
    arrows = [f"  {name} --> {other}" for name in guarantees for other in analysis.dependencies.get(name, {})]
    uses: dict[str, int] = {}
    for edges in analysis.dependencies.values():
        for other in edges:
            uses[other] = uses.get(other, 0) + 1
    rows = []
    for name in [one.name for one in model.invariants] + [one.name for one in model.lemmas]:
        edges = analysis.dependencies.get(name, {})
        needs = ", ".join(f"{other} ({', '.join(acts)})" for other, acts in edges.items())
        rows.append((f"**{name}**" if name in guarantees else name, needs or "no other", uses.get(name, 0)))
    drawn = ["```mermaid\ngraph LR\n" + "\n".join(arrows) + "\n```"] if arrows else []
    stale = "" if analysis.fingerprint == fingerprint(model) else f" {STALE}"
    words = (
        "The table shows for each invariant which other invariants its consecution needs, and for which actions. This comes from the "
        f"solver's unsat cores, which are small but not always minimal. The graph shows the guarantees.{stale}"
    )
    return [
        words,
        *drawn,
        table(("invariant", "needs", "needed by"), rows),
    ]


def _action(act: Action) -> str:
    parameters = ", ".join(map(repr, act.parameters))
    only = f" (only {'with' if act.with_fix else 'without'} {act.fix})" if act.fix else ""
    lines = [f"### `{act.name}({parameters})`{only}", "", act.meaning, "", "```"]
    lines += [f"requires  {formula_text(formula)}" for formula in act.requires]
    for update in act.updates:
        fix = f"   [{'with' if update.with_fix else 'without'} {update.fix}]" if update.fix else ""
        lines.append(f"then      {update_text(update)}{fix}")
    return "\n".join([*lines, "```"])


def _invariant(one: Invariant) -> str:
    return f"**{one.name}** ({one.source}): {one.meaning}\n\n```\n{formula_text(one.formula)}\n```"


def _lemma(one: Lemma) -> str:
    return f"**{one.name}** (`{one.action}`): {one.meaning}\n\n```\n{formula_text(one.formula)}\n```"


def _alternations(model: Model) -> list[str]:
    edges = cycles(model)
    if not edges:
        return ["The quantifier alternations form no cycle. So every obligation is decidable."]
    listed = "\n".join(f"- {edge}" for edge in edges)
    return [
        "These quantifier alternations form a cycle. So decidability is not guaranteed, although z3 answers each obligation of this model:",
        listed,
    ]


def overview(models: list[Model]) -> str:
    """The overview: which guarantees are proved, and which are explored."""
    rows = []
    for model in models:
        safety = [_labelled(invariant) for invariant in model.invariants if invariant.is_safety]
        liveness = [one.name for one in model.liveness]
        proved, explored = (safety, liveness) if model.proved else ([], safety + liveness)
        rows.append((f"`{model.name}`", model.title, ", ".join(proved), ", ".join(explored)))
    every = sum(_obligations(model) for model in models if model.proved)
    closing = (
        f"The tests check all {every:,} obligations, and count the result `unknown` as a failure.\n"
        "A guarantee that is *true by construction* holds even if no action has a guard, so its proof says little.\n"
        "For each other guarantee, a test finds a violation without the guards, and if necessary without the fixes."
    )
    listed = table(("model", "subject", "proved", "only explored"), rows)
    return f"{OVERVIEW}\n\n{ASSUMPTIONS}\n\n{listed}\n\n{closing}\n"


def _labelled(guarantee: Invariant) -> str:
    if BY_CONSTRUCTION in guarantee.meaning:
        return f"{guarantee.name} ({BY_CONSTRUCTION.lower()})"
    return guarantee.name


def _obligations(model: Model) -> int:
    actions, invariants = len(model.without().actions), len(model.invariants)
    return invariants * (actions + 1) + actions + len(model.lemmas)


def mutation_page(known: list[tuple[Model, Analysis | None]]) -> str:
    """The results of the mutation tests of all models."""
    checks = ("proof", "guarantee", "auxiliary", "liveness", "reachability", "count", "bug", "implied", "")
    rows = []
    for model, analysis in known:
        results = analysis.mutants if analysis is not None else ()
        counted = [sum(result.by == check for result in results) for check in checks]
        rows.append((f"[{model.name}]({model.name}.md)", len(results), *counted, _score(model, results)))
    columns = ("model", "parts", *checks[:-1], "redundant", "explained")
    parts = [MUTATIONS, table(columns, rows)]
    for model, analysis in known:
        parts.append(f"## {model.name}")
        if analysis is None:
            parts.append("Not analysed yet.")
            continue
        if analysis.fingerprint != fingerprint(model):
            parts.append(STALE)
        listed = [
            (f"`{result.part}`", result.by or "redundant", _evidence(model, result)) for result in analysis.mutants
        ]
        parts.append(table(("part", "check", "result without the part"), listed))
    return "\n\n".join(parts) + "\n"


def _score(model: Model, results: Sequence[MutantResult]) -> str:
    unexplained = sum(not result.by and result.part not in model.redundant for result in results)
    return f"{100 * (len(results) - unexplained) / len(results):.0f} %" if results else "—"


def _evidence(model: Model, result: MutantResult) -> str:
    bounds = ", ".join(f"{name} = {number}" for name, number in result.bounds.items())
    reason = f" {model.redundant[result.part]}" if result.part in model.redundant else ""
    match result.by:
        case "proof":
            return f"`{result.what}`"
        case "implied":
            return f"implied by {result.what}{f' ({bounds})' if bounds else ''}.{reason}"
        case "":
            return reason.strip() or "**no check fails, and the model states no reason**"
        case "reachability":
            return f"{result.what} is unreachable ({bounds})"
        case "count":
            return f"{result.what} ({bounds}).{reason}"
        case _:
            return f"{result.what}, {result.steps} steps ({bounds})"
