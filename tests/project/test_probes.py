"""The table of probes is the only place that patches a broker or reads its private names."""

import ast
import re
from pathlib import Path

import pytest

from tautolog.core.broker import Broker
from tautolog.core.partition.partition import Partition
from tautolog.sim import probes
from tautolog.sim.probe import Field, Names, Probe

PACKAGE = Path(__file__).parents[2] / "reference" / "tautolog"
OBSERVERS = [
    path for folder in ("sim", "invariants", "campaign", "drawing") for path in sorted((PACKAGE / folder).rglob("*.py"))
]
EXCEPTIONS = {
    "sim/probe.py": "it does the patching",
    "sim/probes.py": "the table",
    "sim/loop.py": "an event loop needs private names of asyncio",
    "campaign/preconditions.py": "it counts inside the checks, and changes no broker",
}
FORBIDDEN = re.compile(
    r"noqa:.*SLF001|ignore\[.*method-assign|unittest\.mock|vars\([^()]*\)(\.update|\[)|\.__(dict|closure|qualname|self)__"
    r"|\bsetattr\([^,]*(broker|node|journal|log|quorum)"
)
METHODS = {probe.name for probe in (*vars(probes).values(), *probes.STEPS) if isinstance(probe, Probe)}


def patches(source):
    """The lines that patch. ruff finds each use of a private name that has no `noqa`."""
    found = [line.strip() for line in source.splitlines() if FORBIDDEN.search(line)]
    if re.search(r"broker\.[\w.]+(, [\w.]+)* = ", source):
        stored = (one for one in ast.walk(ast.parse(source)) if isinstance(getattr(one, "ctx", None), ast.Store))
        texts = (ast.unparse(one) for one in stored if isinstance(one, ast.Attribute) and one.attr in METHODS)
        found += [text for text in texts if "broker." in text]
    return found


def test_nothing_else_patches():
    names = {path.relative_to(PACKAGE).as_posix(): path for path in OBSERVERS}
    found = {name: patches(path.read_text(encoding="utf-8")) for name, path in names.items() if name not in EXCEPTIONS}
    assert {name: lines for name, lines in found.items() if lines} == {}


@pytest.mark.parametrize(
    "line",
    [
        "vars(journal).update(write=write)",
        "broker.metadata.apply = applied",
        "setattr(node.broker, name, observed)",
        "from unittest.mock import patch",
        "cells = action.__closure__",
        "states = journal._states  # noqa: SLF001  # why not",
    ],
)
def test_each_way_to_patch_is_found(line):
    assert patches(line)


def test_no_check_has_a_private_name_in_a_string():
    """The type checker does not follow such a name, so it would outlive its field."""
    sources = [path.read_text(encoding="utf-8") for path in (PACKAGE / "invariants").rglob("*.py")]
    lines = [line for source in sources for line in source.splitlines() if "__slots__ = " not in line]
    assert set(re.findall(r'"(_[a-z]\w*)"', "\n".join(lines))) == {"_fields"}  # it is public in a named tuple


def test_each_probe_is_used():
    used = set(re.findall(r"\bprobes\.(\w+)", "".join(path.read_text(encoding="utf-8") for path in OBSERVERS)))
    assert {name for name, entry in vars(probes).items() if isinstance(entry, Probe | Field | Names)} - used == set()


def test_steps_are_the_methods_by_which_a_server_gives_the_time():
    names = {step.name for step in probes.STEPS}
    assert {"start", "receive", "wake", "store_answered"} <= names
    assert not {"next_wake", "bundle_length"} & names


def test_entry_that_does_not_fit_its_class_is_refused():
    with pytest.raises(TypeError, match="Broker has no field _renamed"):
        Field(Broker, lambda it: it._renamed)
    with pytest.raises(TypeError, match="Broker has no field _renamed"):
        Names(Broker, lambda it: (it.replicas, it._renamed))
    with pytest.raises(TypeError, match="Broker has no method append"):
        Probe(Broker, Partition.append)
    with pytest.raises(TypeError, match="Partition has only slots"):
        Probe(Partition, Partition.append)
    with pytest.raises(TypeError, match="a list is no Log"):
        probes.LOG_APPEND.around([], print)


def test_probe_finds_a_method_that_a_test_has_replaced(monkeypatch):
    monkeypatch.setattr(Broker, "leave", lambda *_: None)
    assert Probe(Broker, Broker.leave).name == "leave"
