"""The stored results of the slow checks of the models."""

from __future__ import annotations

from pathlib import Path

from tautolog_modelcheck.analysis import Analysis, load_analysis
from tautolog_spec.models import MODULES

ANALYSES = Path(__file__).parents[2] / "spec" / "analysis"


def stored_analyses() -> dict[str, Analysis | None]:
    """The analysis of every model, if it has one."""
    return {name: load_analysis(ANALYSES / f"{name}.json") for name in MODULES}
