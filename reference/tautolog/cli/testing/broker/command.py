"""`tautolog test-broker`: the options, and the Kafka that they describe.

No option comes from the environment, because an exported address or login can belong to a cluster that is not disposable.
"""

from __future__ import annotations

import math
import re
import secrets
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click
from click.core import ParameterSource

from tautolog.cli import option_types, printing
from tautolog.cli.errors import DONE, Usage
from tautolog.cli.evidence.runs import FALLBACK
from tautolog.cli.evidence.simulate import dask_address
from tautolog_files.outputs import ANY_FILE, JUNIT

if TYPE_CHECKING:
    from tautolog.testing.conformance.fixed.definition import FixedTest
    from tautolog.testing.conformance.report.trial import Target

_SHELL_LINES: Final = ("stop", "start", "pause", "resume")
_OF_CONNECTION: Final = ("command_config", "prefix", "time_scale", "max_versions")
_OF_TESTS: Final = ("tests", "skipped_tests", "no_tests")
_OF_RESULTS: Final = ("known", "update_known", "junit_xml", "markdown")
_MAX_VERSION: Final = re.compile(r"(\w+)=([0-9]{1,4}|none)", re.ASCII)
_FILE: Final = option_types.Path(dir_okay=False, path_type=Path)


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("address", metavar="[HOST:PORT]", required=False)
@click.option(
    "--minutes",
    metavar="N",
    type=option_types.Amount("minutes", 0, 100_000),
    default=5,
    show_default=True,
    help="How long to search or compare after the fixed tests, or to shrink with --replay. With 0, only the fixed tests run. "
    "The last example still checks its result and cleans up.",
)
@click.option(
    "--compare",
    is_flag=True,
    help="In place of the search, send generated requests to the broker and to a built-in Tautolog, and compare the "
    "responses. After its examples, it finishes the repeats of its differences, and shrinks them for at most half of "
    "the examples' time or 30 seconds, whichever is longer.",
)
@click.option(
    "--examples",
    metavar="N",
    type=click.IntRange(1),
    help="Compare this many examples, in the place of --minutes. With --seed, each run then sends the same requests, "
    "as long as the broker offers the same versions and configs.",
)
@click.option("--list-tests", is_flag=True, help="Print the fixed tests and what each expects, and run nothing.")
@click.option(
    "--test",
    "tests",
    metavar="NAME",
    multiple=True,
    help="Run only this fixed test, and no search unless --minutes is given. Repeatable.",
)
@click.option(
    "--skip-test",
    "skipped_tests",
    metavar="NAME",
    multiple=True,
    help="Leave out this fixed test, and those that repeat its steps. Repeatable.",
)
@click.option("--no-tests", is_flag=True, help="Leave all fixed tests out, and only search.")
@click.option(
    "--out",
    metavar="DIR",
    type=option_types.Path(file_okay=False, path_type=Path),
    default=FALLBACK,
    show_default=True,
    help="The folder for the files of failures.",
)
@click.option(
    "--known",
    metavar="FILE",
    type=_FILE,
    help="Failures that do not fail the run. A line has the name of a guarantee, and optionally a text from its "
    "finding. Or it has the expected verdict of a fixed test, as in 'test seek: violated', or a part of "
    "the name of a difference, as in 'difference Fetch session_id'.",
)
@click.option("--update-known", is_flag=True, help="Write the verdicts of the fixed tests into the file of --known.")
@click.option(
    "--junit-xml",
    metavar="FILE",
    type=option_types.Output(JUNIT, dir_okay=False),
    help="Write a JUnit XML report for CI.",
)
@click.option(
    "--markdown",
    metavar="FILE",
    type=option_types.Output(ANY_FILE, dir_okay=False),
    help="Write a page with each fixed test and each API.",
)
@click.option("--seed", type=click.IntRange(0), help="Seed of the search or the comparison.  [default: random]")
@click.option("--replay", metavar="FILE", type=_FILE, help="Run the saved steps of a failure again, and shrink them.")
@click.option(
    "--tries",
    type=click.IntRange(1, 1000),
    help="How often --replay runs the steps, before and after it shrinks them. Each try has the saved placement "
    "and another timing.  [default: 5; in the simulator: 1]",
)
@click.option("--stop", metavar="LINE", help="A shell line that stops or kills broker {id}. It needs --start.")
@click.option("--start", metavar="LINE", help="A shell line that starts broker {id} again, in the background.")
@click.option("--pause", metavar="LINE", help="A shell line that freezes broker {id}. It needs --resume.")
@click.option("--resume", metavar="LINE", help="A shell line that lets broker {id} continue.")
@click.option("--command-config", metavar="FILE", type=_FILE, help="Read the TLS and SASL settings from this file.")
@click.option(
    "--prefix",
    metavar="TEXT",
    default="tautolog-",
    show_default=True,
    help="The beginning of the names of topics, groups and transactional ids. A random part follows it.",
)
@click.option("--keep-topics", is_flag=True, help="Do not delete the topics and groups of an example that fails.")
@click.option(
    "--time-scale",
    metavar="N",
    type=click.IntRange(1),
    default=1,
    help="Multiply all timeouts and waits by N, for a broker with a high latency.",
)
@click.option(
    "--max-version",
    "max_versions",
    metavar="API=N",
    multiple=True,
    help="Use at most this version of an API, as in JoinGroup=5. EndTxn=none leaves an API out. Repeatable.",
)
@click.option("--jobs", type=click.IntRange(1, 1024), default=1, help="Number of processes, in the simulator.")
@click.option("--executor", metavar="dask://HOST:PORT", help="Run the simulator on the workers of this Dask scheduler.")
@click.option(
    "--without",
    multiple=True,
    metavar="FIX",
    help="Disable a protection of the simulated brokers. 'tautolog simulate --without list' prints them.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
def test_broker(*, address: str | None, minutes: float, out: Path, as_json: bool, **options: Any) -> int:
    """Test any Kafka broker, and print a verdict for each guarantee.

    Short fixed tests come first, and take about a minute. Then a state machine searches: producers, consumer groups and
    transactions work while requests are delayed and connections fail. Shell lines add faults of the brokers. Use a
    disposable cluster. --compare finds more wrong responses than the search, but has no faults. Without an address, only the search runs, on Tautolog's own brokers in the simulator.

    The test goes on after a finding, and later examples leave out the feature that has failed. Ctrl-C or SIGTERM ends it early; it
    then restarts the stopped brokers, and deletes its topics and groups.

    Exit codes: 0 no new failure, 1 a guarantee is violated or a fixed test is worse than its line in --known, 2 the
    broker could not be tested or the failure of --replay did not return, 130 interrupted without a new failure.
    """
    from tautolog.cli.testing.broker import running
    from tautolog.cli.testing.broker.known_file import KnownFile
    from tautolog.cli.testing.broker.pages import Pages

    if options["list_tests"]:
        return _list_tests(as_json=as_json)
    _refuse_misplaced_options(is_real=address is not None, is_replay=options["replay"] is not None)
    pages = Pages(options["junit_xml"], options["markdown"])
    pages.begin()
    dask = dask_address(options["executor"], is_alone=options["jobs"] == 1, others="--jobs")
    target = _target(address, options)
    run = running.Run(target, out, _command(address), as_json=as_json)
    if options["replay"] is not None:
        return run.repeat(options["replay"], options["tries"] or (5 if address else 1), 60 * minutes)
    tests = [] if address is None else _chosen_tests(options)
    if not options["compare"]:
        _refuse({"examples": "needs --compare"})
    if options["examples"] is not None:
        _refuse({"minutes": "cannot be combined with --examples, whose run must not depend on time"})
        minutes = math.inf
    if options["tests"] and not _is_given("minutes") and not options["compare"]:
        minutes = 0
    if not minutes and not tests:
        raise Usage("--minutes 0: a search needs some time; give a number above 0")
    if options["compare"]:
        _refuse(dict.fromkeys(_SHELL_LINES, "is for the search, which --compare replaces"))
    if not minutes:
        _refuse({"compare": "needs --minutes above 0"})
        _refuse(dict.fromkeys(("seed", *_SHELL_LINES), "is for the search, which needs --minutes above 0"))
    seed = secrets.randbelow(2**32) if options["seed"] is None else options["seed"]
    if options["known"] is None:
        _refuse({"update_known": "needs --known FILE"})
    if not tests:
        _refuse({"update_known": "needs fixed tests"})
    known = KnownFile(options["known"], is_updated=options["update_known"])
    return run.search(
        tests,
        60 * minutes,
        seed,
        known,
        pages,
        jobs=options["jobs"],
        dask=dask,
        compares=options["compare"],
        examples=options["examples"],
    )


def _list_tests(*, as_json: bool) -> int:
    from tautolog.testing.conformance.fixed import TESTS

    others = click.get_current_context().params.keys() - {"list_tests", "as_json", "address"}
    _refuse(dict.fromkeys(others, "has no effect with --list-tests"))
    if as_json:
        printing.show_json({"tests": [{"name": name, "expected": test.expected} for name, test in TESTS.items()]})
    else:
        printing.show(("test", "expected"), [(name, test.expected) for name, test in TESTS.items()])
    return DONE


def _chosen_tests(options: dict[str, Any]) -> list[FixedTest]:
    from tautolog.testing.conformance.fixed import EXTENDED, TESTS

    if sum(map(_is_given, _OF_TESTS)) > 1:
        raise Usage("give only one of --test, --skip-test and --no-tests")
    for name in (*options["tests"], *options["skipped_tests"]):
        if name not in TESTS:
            raise Usage(f"there is no fixed test {name!r}; --list-tests prints their names")
    skipped = {*options["skipped_tests"]}
    extending = [name for name, older in EXTENDED.items() if name not in skipped and not skipped.isdisjoint(older)]
    if extending:
        printing.problem(f"also left out, because they repeat the steps of a skipped test: {', '.join(extending)}")
    chosen = set() if options["no_tests"] else {*(options["tests"] or TESTS)} - {*skipped, *extending}
    return [test for name, test in TESTS.items() if name in chosen]


def _is_given(name: str) -> bool:
    return click.get_current_context().get_parameter_source(name) is not ParameterSource.DEFAULT


def _refuse(reasons: dict[str, str]) -> None:
    for option in click.get_current_context().command.params:
        if option.name in reasons and _is_given(option.name):
            raise Usage(f"{option.opts[0]} {reasons[option.name]}")


def _refuse_misplaced_options(*, is_real: bool, is_replay: bool) -> None:
    misplaced = dict.fromkeys(
        (*_OF_RESULTS, "seed", "jobs", "executor", "without", "compare", "examples", *_OF_TESTS),
        "has no effect with --replay",
    )
    if not is_replay:
        misplaced = {"tries": "needs --replay"}
    if is_real:
        misplaced |= dict.fromkeys(("jobs", "executor", "without"), "is for the simulator: leave out the address")
    else:
        of_real_brokers = (*_OF_CONNECTION, *_SHELL_LINES, *_OF_TESTS, "keep_topics", "update_known", "compare")
        misplaced |= dict.fromkeys(of_real_brokers, "needs the address of a broker")
    _refuse(misplaced)


def _target(address: str | None, options: dict[str, Any]) -> Target:
    from tautolog.testing.conformance.report.options import in_options
    from tautolog.testing.stateful.brokers.real.shell import ShellLine
    from tautolog.testing.stateful.brokers.targets import ExternalKafka, SimulatedKafka

    versions = {}
    for text in options["max_versions"]:
        if (match := _MAX_VERSION.fullmatch(text)) is None:
            raise Usage(f"--max-version {text}: write API=N or API=none, as in JoinGroup=5")
        versions[match[1]] = None if match[2] == "none" else int(match[2])
    for first, second in (("stop", "start"), ("pause", "resume")):
        if (options[first] is None) != (options[second] is None):
            raise Usage(f"give both --{first} and --{second}, or neither")
    lines: dict[str, Any] = {name: ShellLine(options[name]) for name in _SHELL_LINES if options[name] is not None}
    others = {name: options[name] for name in ("prefix", "keep_topics", "time_scale")}
    try:
        if address is None:
            return SimulatedKafka(without=options["without"], check_invariants=True, check_models=True)
        return ExternalKafka(address, client_config=options["command_config"], max_versions=versions, **lines, **others)
    except ValueError as error:
        raise Usage(in_options(str(error))) from None


def _command(address: str | None) -> str:
    """The beginning of a line that tests the same Kafka."""
    context, words = click.get_current_context(), [] if address is None else [address]
    for option in context.command.params:
        if option.name in _OF_CONNECTION and _is_given(option.name):
            given = context.params[option.name]
            for value in given if option.multiple else [given]:
                words += [option.opts[0], str(value)]
    return shlex.join(["tautolog", "test-broker", *words])
