"""The results of slow checks of a model, stored as JSON: mutation tests and proof dependencies.

An analysis is valid for one version of a model, which its fingerprint identifies. After a change of the model it must be computed again
(`python -m tools.models`).
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import attrs

from tautolog_modelcheck.mutation import MutantResult, MutationTester, mutants
from tautolog_modelcheck.prove.obligations import Prover
from tautolog_modelcheck.prove.unsat_cores import proof_dependencies
from tautolog_spec.language.models import Model
from tautolog_spec.language.words import formula_text, update_text


@attrs.frozen
class Analysis:
    """The results for one version of a model.

    Attributes:
        fingerprint: of that version.
        mutants: the result for every part of the model.
        dependencies: for each invariant and lemma, the others that its proof needs, and for which actions. Empty if the model
            is not proved.

    """

    fingerprint: str
    mutants: tuple[MutantResult, ...]
    dependencies: Mapping[str, Mapping[str, tuple[str, ...]]]


def fingerprint(model: Model) -> str:
    """A hash of everything that the analysis depends on: the formulas and names of the model, but not its descriptions."""
    whole = model.without()
    lines = [str(one) + one.kind.value for one in whole.relations]
    lines += [update_text(one) for one in whole.initial]
    lines += [formula_text(one) for one in whole.axioms]
    for act in whole.actions:
        lines += [
            act.name,
            *map(repr, act.parameters),
            *map(formula_text, act.requires),
            *map(update_text, act.updates),
        ]
    lines += [f"{one.name} {one.is_safety} {formula_text(one.formula)}" for one in whole.invariants]
    lines += [f"{one.name} {formula_text(one.formula)}" for one in whole.reachable]
    lines += [f"{one.name} {one.trigger} {one.goal} {one.fair}" for one in whole.liveness]
    lines += [f"{sorted(one.bounds.items())} {one.distinct} {one.depth} {one.live}" for one in whole.configurations]
    lines += [f"{one.name} {one.only_for}" for one in whole.invariants if one.only_for is not None]
    lines += [f"{one.name} {one.action} {one.only_for} {formula_text(one.formula)}" for one in whole.lemmas]
    lines += [str(whole.proved)]
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:16]


def analyze(model: Model) -> Analysis:
    """Run all slow checks. This takes minutes."""
    tester = MutationTester(model)
    results = tuple(tester.test(mutant) for mutant in mutants(model))
    return Analysis(fingerprint(model), results, proof_dependencies(Prover(model)) if model.proved else {})


def save(analysis: Analysis, path: Path) -> None:
    """Write an analysis."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(attrs.asdict(analysis), indent=1, ensure_ascii=False) + "\n", encoding="utf-8")


def load_analysis(path: Path) -> Analysis | None:
    """Read an analysis. The result is None if the file does not exist."""
    if not path.exists():
        return None
    document: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
    dependencies = {
        name: {other: tuple(actions) for other, actions in needed.items()}
        for name, needed in document["dependencies"].items()
    }
    results = tuple(MutantResult(**one) for one in document["mutants"])
    return Analysis(document["fingerprint"], results, dependencies)
