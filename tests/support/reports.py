"""Options of pytest for long runs: to print each failure at once, to let a skipped test fail, and to list CPU times."""

import shlex

import pytest

from support.sizes import FIRST_SEED, VARIABLE, size

REPEAT = "repeat it: "
LINES = 40
"""How much of a traceback is printed at once. The summary has all of it."""


def command(test, seed=None):
    """The command that runs a test: at night with this first seed, or else at its small size."""
    return f"{'' if seed is None else f'{VARIABLE}={seed} '}.venv/bin/python -m pytest {shlex.quote(test)}"


def add_options(parser):
    parser.addoption(
        "--failures-at-once", action="store_true", help="print each failure, and how to repeat it, at once"
    )
    parser.addoption("--no-skips", action="store_true", help="a skipped test fails, for example without its server")
    parser.addoption(
        "--cpu-times", type=int, metavar="N", help="list the CPU time of each folder, and of N files and tests (0: all)"
    )


def configure(config):
    if config.option.cpu_times is not None:
        from support.cpu_times import CpuTimes  # it needs psutil, which a user's installation may lack

        config.pluginmanager.register(CpuTimes(config.option.cpu_times))
    if config.option.no_skips:
        config.pluginmanager.register(NoSkips())
    if config.option.failures_at_once and not hasattr(config, "workerinput"):
        config.pluginmanager.register(FailuresAtOnce(config))


class FailuresAtOnce:
    def __init__(self, config):
        self._config = config

    def pytest_runtest_logreport(self, report):
        if report.failed:
            terminal = self._config.pluginmanager.get_plugin("terminalreporter")
            repeat = REPEAT + command(report.nodeid, size(None, FIRST_SEED))
            terminal.write(
                "\n".join(["", f"FAILED {report.nodeid}", *report.longreprtext.splitlines()[-LINES:], repeat, ""])
            )
            terminal.flush()


class NoSkips:
    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self):
        return self._failed_if_skipped((yield))

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_make_collect_report(self):
        return self._failed_if_skipped((yield))

    def _failed_if_skipped(self, report):
        if report.skipped:
            reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr
            report.outcome, report.longrepr = "failed", f"this run must not skip a test. {reason}"
        return report
