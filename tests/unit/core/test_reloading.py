"""What a node loads again after an exception follows from what its modules declare, and not from their names."""

import pkgutil
import re
from importlib import import_module
from inspect import getsource

import pytest

from tautolog.core.errors import InvariantBroken
from tautolog.core.runtime.reloading import Part, interrupted


def raised_in(name, **constants):
    module = {"__name__": name, **constants}
    exec("def fail(): raise KeyError", module)
    with pytest.raises(KeyError) as caught:
        module["fail"]()
    return caught.value


def modules_of(package):
    name = f"tautolog.core.{package}"
    found = pkgutil.walk_packages(import_module(name).__path__, f"{name}.")
    return [import_module(module.name) for module in found if not module.ispkg]


def test_module_keeps_its_part_wherever_it_is():
    assert interrupted(raised_in("tautolog.core.elsewhere", RELOAD_AFTER_EXCEPTION=Part.GROUPS)).parts == {Part.GROUPS}
    assert interrupted(raised_in("tautolog.core.quorum.log")).parts == set()
    with pytest.raises(InvariantBroken, match="the state of the metadata quorum is unknown"):
        interrupted(raised_in("tautolog.core.elsewhere", RELOAD_AFTER_EXCEPTION=Part.METADATA_LOG))


@pytest.mark.parametrize("package", ["groups", "share", "transactions", "controller", "quorum"])
def test_each_module_of_a_package_with_loaded_state_declares_its_part(package):
    modules = modules_of(package)
    assert modules
    assert [module for module in modules if not isinstance(getattr(module, "RELOAD_AFTER_EXCEPTION", None), Part)] == []


def test_each_module_of_the_follower_that_schedules_a_callback_declares_the_replication():
    """The fetcher is not on the stack of such a callback, so an exception there would otherwise stall its partitions."""
    schedules = re.compile(r"runtime\.(after|call|slices|sync_folder|timers|when_\w+)\b")
    modules = [module for module in modules_of("partition.follower") if schedules.search(getsource(module))]
    assert modules
    assert [
        module for module in modules if getattr(module, "RELOAD_AFTER_EXCEPTION", None) is not Part.REPLICATION
    ] == []


@pytest.mark.parametrize("name", ["log", "election", "state"])
def test_exception_in_the_metadata_log_or_a_vote_stops_the_node(name):
    assert import_module(f"tautolog.core.quorum.{name}").RELOAD_AFTER_EXCEPTION is Part.METADATA_LOG
