"""The plugin of `--sample=KEY`: of each test with the mark `sizes.sweep`, only the cases that the key chooses run.

The choice depends only on the key and on the ids of the test's cases, so all processes of a run agree on it.
"""

import hashlib
import shlex
from collections import defaultdict
from functools import reduce

import pytest

CASES = 2


def add_options(parser):
    parser.addoption("--sample", metavar="KEY", help=f"run only {CASES} cases of each sweep, which KEY chooses")


def configure(config):
    config.addinivalue_line("markers", "sweep(each): `--sample` runs only some cases; see `support.sizes.sweep`")
    if config.option.sample == "":
        raise pytest.UsageError("--sample: expected a key, such as the id of a commit")
    if config.option.sample is not None:
        config.pluginmanager.register(Sample(config.option.sample))


def values_to_cover(item):
    """The names in `each`, with their values in this case. A value need not be hashable, so its text stands for it."""
    arguments = item.callspec.params if hasattr(item, "callspec") else {}
    values = set()
    for name in item.get_closest_marker("sweep").kwargs["each"]:
        argument, *attributes = name.split(".")
        if argument not in arguments:
            raise pytest.UsageError(f"{item.nodeid}: its mark `sweep` names {argument!r}, which is no parameter")
        values.add((name, repr(reduce(getattr, attributes, arguments[argument]))))
    return values


class Sample:
    def __init__(self, key):
        self._key = key

    @pytest.hookimpl(trylast=True)  # after pytest has selected by markers
    def pytest_collection_modifyitems(self, config, items):
        sweeps = defaultdict(list)
        for item in items:
            if item.get_closest_marker("sweep"):
                sweeps[item.parent.nodeid, item.originalname].append(item)
        left_out = {item for cases in sweeps.values() for item in set(cases) - self._choose(cases)}
        config.hook.pytest_deselected(items=[item for item in items if item in left_out])
        items[:] = [item for item in items if item not in left_out]

    def _choose(self, cases):
        shuffled = sorted(cases, key=lambda item: hashlib.sha256(f"{self._key} {item.nodeid}".encode()).digest())
        chosen, covered = set(), set()
        for item in shuffled:
            if new := values_to_cover(item) - covered:
                chosen.add(item)
                covered |= new
        for item in shuffled:
            if len(chosen) < CASES:
                chosen.add(item)
        return chosen

    def pytest_terminal_summary(self, terminalreporter):
        option = shlex.quote(f"--sample={self._key}")
        terminalreporter.write_line(f"sweeps were sampled; to repeat this choice, give {option} to pytest or .ci/run")
