"""Decides which tests `make test` runs: those that are not slow.

A test is slow if it, its file or its folder is. The mark `quick` is the exception: `@pytest.mark.quick` keeps a test of
a slow file in `make test`, and `@pytest.mark.quick("sqlite")` keeps only the case with this id.
"""

import re

import pytest

SELECTION = "not slow and not apache_kafka"
SLOW_SELECTION = "slow and not apache_kafka"
SLOW_FILE = re.compile(r"(?m)^pytestmark = .*pytest\.mark\.slow")


def configure(config):
    config.addinivalue_line("markers", "quick(*ids): `make test` runs this test or these cases; see `support.quick`")
    if config.option.markexpr == SELECTION:
        config.pluginmanager.register(OnlyQuickFiles())
    elif config.option.markexpr == SLOW_SELECTION:
        config.pluginmanager.register(OnlySlowFiles())


def starts_processes(name):
    """Such tests are slow. Those of `core` share one broker."""
    return name.startswith("tests/interop/") and not name.startswith("tests/interop/core/")


def mark_slow_tests(items):
    """Give each slow test its own mark, and leave none on the others, because `-m` also sees the marks of a file."""
    slow = [item for item in items if _is_slow(item)]
    for node in {node for item in items for node in item.listchain()}:
        node.own_markers[:] = [mark for mark in node.own_markers if mark.name != "slow"]
    for item in slow:
        item.add_marker(pytest.mark.slow)


def _is_slow(item):
    if (quick := item.get_closest_marker("quick")) is not None:
        return bool(quick.args) and _case(item) not in quick.args
    return starts_processes(item.nodeid) or item.get_closest_marker("slow") is not None


def _case(item):
    return item.callspec.id if hasattr(item, "callspec") else None


class OnlySlowFiles:
    """`make test-slow` imports no file without a slow test, for the reason of `OnlyQuickFiles`."""

    def pytest_ignore_collect(self, collection_path, config):
        if collection_path.suffix != ".py" or starts_processes(collection_path.relative_to(config.rootpath).as_posix()):
            return None
        text = collection_path.read_text("utf-8")
        return None if "mark.slow" in text or "mark.quick" in text else True


class OnlyQuickFiles:
    """`make test` imports no file without a quick test or a doctest, because each process would need seconds for them.

    This is a plugin, because a hook of `conftest.py` would not see the folders of the source.
    """

    def pytest_ignore_collect(self, collection_path, config):
        if collection_path.suffix != ".py":
            return None
        name = collection_path.relative_to(config.rootpath).as_posix()
        text = collection_path.read_text("utf-8")
        if collection_path.match("test_*.py"):
            is_slow = starts_processes(name) or SLOW_FILE.search(text)
            return True if is_slow and "@pytest.mark.quick" not in text else None
        return None if ">>> " in text else True

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self):
        """A case whose id has changed must not leave `make test` in silence."""
        report = yield
        tests = [item for item in report.result if isinstance(item, pytest.Function)]
        cases = {(test.originalname, _case(test)) for test in tests}
        named = {
            (test.originalname, case) for test in tests for mark in test.iter_markers("quick") for case in mark.args
        }
        if missing := sorted(named - cases):
            report.outcome = "failed"
            report.longrepr = "\n".join(f"{name} has no case {case!r} for its mark `quick`" for name, case in missing)
        return report
