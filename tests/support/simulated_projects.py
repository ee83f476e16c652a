"""Runs a simulated test in this process's forks, in a project of its own."""

from __future__ import annotations

import inspect
import sys
import textwrap
from importlib import import_module

from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.run import Settings

TWO_COPIES = "The test and its hosts have separate copies of "


def other_doubts(report):
    """The doubts of a test that imports the application without `separate=`, apart from that one."""
    return [text for text in report.doubts if not text.startswith(TWO_COPIES)]


def _index_modules():
    """For the first traceback of a process, `inspect` resolves the path of each module. Forks inherit the result."""
    inspect.getmodule(compile("", "<no module>", "exec"), "<no module>")


class Project:
    """A folder that is the working directory and the first place for imports. `close` forgets its modules."""

    def __init__(self, root, monkeypatch):
        _index_modules()
        self.root = root
        monkeypatch.chdir(root)
        monkeypatch.syspath_prepend(root)

    def write(self, **modules):
        """Write modules: `shop__models` is `shop/models.py`."""
        for name, text in modules.items():
            path = self.root / f"{name.replace('__', '/')}.py"
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(textwrap.dedent(text), encoding="utf-8")

    def explore(self, test, **settings):
        """Run a test, by default once and without faults. A text is the content of its file, with a function `test`."""
        if isinstance(test, str):
            self.write(test_project=test)
            test = import_module("test_project").test
        settings = {"seeds": 1, "faults": (), "limit_seconds": 300} | settings
        report = Explorer(test, Settings(**settings), "test", self.root).explore()
        print(report.failure)  # noqa: T201  # pytest cuts the values of a failed assertion, but not the output
        return report

    def failure(self, test, **settings):
        """The text of the failure. It is empty if the test passes."""
        return self.explore(test, **settings).failure

    def close(self):
        for name, module in list(sys.modules.items()):
            names = getattr(module, "__dict__", {})
            if str(names.get("__file__") or names.get("__path__")).count(f"{self.root}/"):
                del sys.modules[name]
