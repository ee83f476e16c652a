"""What a node loads again after an exception follows from what its modules declare, and not from their names."""

import pkgutil
from importlib import import_module

import pytest

from tautolog.core.errors import InvariantBroken
from tautolog.core.runtime.reloading import Part, interrupted


def raised_in(name, **constants):
    module = {"__name__": name, **constants}
    exec("def fail(): raise KeyError", module)
    with pytest.raises(KeyError) as caught:
        module["fail"]()
    return caught.value


def test_module_keeps_its_part_wherever_it_is():
    assert interrupted(raised_in("tautolog.core.elsewhere", CHANGES=Part.GROUPS)).parts == {Part.GROUPS}
    assert interrupted(raised_in("tautolog.core.quorum.log")).parts == set()
    with pytest.raises(InvariantBroken, match="the state of the metadata quorum is unknown"):
        interrupted(raised_in("tautolog.core.elsewhere", CHANGES=Part.METADATA_LOG))


@pytest.mark.parametrize("package", ["groups", "share", "transactions", "controller", "quorum"])
def test_each_module_of_a_package_with_loaded_state_declares_its_part(package):
    found = import_module(f"tautolog.core.{package}")
    names = [one.name for one in pkgutil.walk_packages(found.__path__, f"{found.__name__}.") if not one.ispkg]
    assert names
    assert [name for name in names if not isinstance(getattr(import_module(name), "CHANGES", None), Part)] == []


@pytest.mark.parametrize("name", ["log", "election", "state"])
def test_exception_in_the_metadata_log_or_a_vote_stops_the_node(name):
    assert import_module(f"tautolog.core.quorum.{name}").CHANGES is Part.METADATA_LOG
