"""Keeps pytest from rewriting the assertions in Tautolog's own modules.

pytest rewrites each module of a distribution that has a plugin. For the broker, that takes many seconds in a new environment, and loading
the rewritten modules slows the process of each simulated test. A failed assertion of a broker would also read differently in its replay.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import Final

import pytest

_PREFIXES: Final = ("tautolog.", "tautolog_checkers.", "tautolog_files.", "tautolog_modelcheck.", "tautolog_spec.")
"""The packages themselves are left to pytest, because a second session in one process would warn that they are not rewritten."""


class _PlainFinder:
    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        return PathFinder.find_spec(name, path, target) if name.startswith(_PREFIXES) else None


_FINDER: Final = _PlainFinder()


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests() -> None:
    """Get ahead of pytest's finder before a `conftest.py` imports the broker."""
    sys.meta_path[:] = [_FINDER, *(finder for finder in sys.meta_path if finder is not _FINDER)]
