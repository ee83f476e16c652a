"""Renews what needs proofs: `python -m tools.models [MODEL...]`. This is slow.

It analyses the models that have changed, or those that are named. Then it writes the pages that the repository keeps.
"""

from __future__ import annotations

import sys

from tautolog_modelcheck.analysis import analyze, fingerprint, save
from tautolog_modelcheck.mutation import describe
from tautolog_spec.models import MODULES, load
from tools import pages
from tools.models.stored import ANALYSES, stored_analyses


def main(names: list[str]) -> None:
    """Analyse the models, and print each part that no check needs."""
    if unknown := [name for name in names if name not in MODULES]:
        sys.exit(f"no model is named {unknown[0]}; choose from {', '.join(MODULES)}")
    stored = {name: analysis.fingerprint for name, analysis in stored_analyses().items() if analysis is not None}
    for name in names or [name for name in MODULES if stored.get(name) != fingerprint(load(name))]:
        sys.stderr.write(f"{name}:\n")
        model = load(name)
        analysis = analyze(model)
        save(analysis, ANALYSES / f"{name}.json")
        for result in analysis.mutants:
            if not result.by and result.part not in model.redundant:
                sys.stderr.write(f"  {result.part}: {describe(result, {})}\n")
    pages.write(pages.render())


if __name__ == "__main__":
    main(sys.argv[1:])
