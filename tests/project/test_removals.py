"""The docstring of `tautolog.core` names each module of the broker that removes or overwrites stored data."""

import re
from pathlib import Path

from tautolog import core

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "reference" / "tautolog"
REMOVES = re.compile(
    r"(?:storage|system)\.(?:remove|truncate|overwrite|rename|replace|unlink|ftruncate)\b"
    r"|(?:log|partition|truncation|repair|swaps)\.(?:truncate|discard|overwrite|swapping\w*)\b"
    r"|\.(?:restart_at|restart_ahead|delete_before|deleting_expired|retaining|drop_segments_below_start)\b"
    r"|\.(?:\w+_last_segment|unlink)\b"
    r"|(?:store|folders|deleter)\.delete\b|(?:segment|folder)\.remove\b|\btruncate_and_set_aside\(|\bdelete_async\b|\brmtree\b"
)


def test_each_module_that_removes_data_is_listed_and_each_listed_one_exists():
    listed = set(re.findall(r"`((?:core|net)/[\w/]+\.py)`", core.__doc__))
    modules = [path for folder in ("core", "net") for path in (PACKAGE / folder).rglob("*.py")]
    removing = {path.relative_to(PACKAGE).as_posix() for path in modules if REMOVES.search(path.read_text("utf-8"))}
    examples = {"core/runtime/slices.py"}  # only in its docstring
    assert removing - examples - listed == set(), "list it, and say on which evidence it acts"
    assert {name for name in listed if not (PACKAGE / name).exists()} == set()
