"""`tautolog test`: `assert_survives` for people without pytest. It starts a broker of its own, and touches no other Kafka."""

from __future__ import annotations

import shlex
import shutil
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import DONE, UNKNOWN, VIOLATED, Usage
from tautolog.cli.remote import pair, pairs
from tautolog.cli.testing.schemas import with_schema_registry
from tautolog.local.programs.names import ALL_MOMENTS, KINDS

if TYPE_CHECKING:
    from tautolog.testing.application.places import Results
    from tautolog.testing.application.program import Program
    from tautolog.testing.brokers import Kafka

OUTCOMES: Final = {DONE: "holds", VIOLATED: "violated", UNKNOWN: "unknown"}
SEEDS: Final = 3


def _names(_context: click.Context, _option: click.Parameter, texts: tuple[str, ...]) -> list[str]:
    return [name.strip() for text in texts for name in text.split(",")]


@click.command(context_settings={"show_default": True, "allow_interspersed_args": False})
@click.argument("command", nargs=-1, required=True, metavar="COMMAND [ARGUMENT]…")
@click.option("--topic", required=True, help="The topic that the program reads.")
@click.option(
    "--results",
    "file",
    type=option_types.Path(dir_okay=False, path_type=Path),
    help="A file with the id of each processed record in a line.",
)
@click.option("--results-command", metavar="LINE", help="Or a line for the shell that prints these ids.")
@click.option("--results-topic", metavar="NAME", help="Or a topic whose records have these ids.")
@click.option("--value", default="{n}", help="The value of each record; {n} is its number.")
@click.option("--key", help="The same for the key.  [default: two keys for each partition]")
@click.option("--header", "headers", metavar="NAME=VALUE", multiple=True, help="The same for a header. Repeatable.")
@click.option(
    "--id", "field", metavar="FIELD", help="The field of a JSON value with its id.  [default: the whole value]"
)
@click.option(
    "--allow", metavar="WHAT,…", multiple=True, callback=_names, help="Do not check for: loss, duplicates, reordering."
)
@click.option("--seeds", type=click.IntRange(1), help=f"How many seeds run.  [default: {SEEDS}]")
@click.option("--seed", type=int, help="Run only this seed.")
@click.option("--faults", metavar="FAULT,…", multiple=True, callback=_names, help=f"Only some of: {', '.join(KINDS)}.")
@click.option(
    "--moments", metavar="MOMENT,…", multiple=True, callback=_names, help=f"Only some of: {', '.join(ALL_MOMENTS)}."
)
@click.option(
    "--dependency",
    "dependencies",
    metavar="NAME=HOST:PORT",
    multiple=True,
    help="Another server of the program, at which faults strike too. The address of its proxy is in NAME_ADDRESS, NAME_HOST and "
    "NAME_PORT, and replaces {NAME} and HOST:PORT in the arguments and the environment. Repeatable.",
)
@click.option("--instances", type=click.IntRange(1), default=1, help="Copies of the program that run side by side.")
@click.option("--partitions", type=click.IntRange(1), default=3, help="Partitions of each topic.")
@click.option(
    "--create", metavar="TOPIC,…", multiple=True, callback=_names, help="Other topics that the program needs."
)
@click.option("--port", type=click.IntRange(1, 65_535), help="The broker's port.  [default: a free one]")
@click.option("--set", "configs", metavar="NAME=VALUE", multiple=True, help="Set a broker config. Repeatable.")
@click.option(
    "--timeout",
    type=option_types.Amount("seconds", 1, 86_400),
    default=30,
    help="How long the program may need to start, for one result, and for one commit.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@with_schema_registry
def test(**options: Any) -> int:
    """Kill, stop, pause and cut off your program, and check that it loses no record.

    COMMAND is a consumer in any language. It finds the address of a new broker in the variable KAFKA_BOOTSTRAP_SERVERS, or in the place
    of {bootstrap} in its arguments. The faults strike around its fetches, commits, produces, transactions and rebalances. Its
    results must have the id of each record once, and in order for each key. Results from earlier runs are ignored.

    Exit codes: 0 holds, 1 violated, 2 unknown: the program did not start, or did not finish.
    """
    from tautolog.testing.application.check import ALLOWED, chosen
    from tautolog.testing.brokers import Kafka

    if sum(options[name] is not None for name in ("file", "results_command", "results_topic")) != 1:
        raise Usage(
            "say where the program has its results: give one of --results, --results-command and --results-topic"
        )
    if options["seed"] is not None and options["seeds"] is not None:
        raise Usage("--seed runs one seed: leave out --seeds")
    dependencies = dict(pair(text, "--dependency") for text in options["dependencies"])
    if len(dependencies) < len(options["dependencies"]):
        raise Usage("--dependency: each needs a name of its own")
    folder, code = Path(tempfile.mkdtemp(prefix="tautolog-")), DONE
    configs = pairs(options["configs"], "--set")
    try:
        for name, known in (("allow", ALLOWED), ("faults", KINDS), ("moments", ALL_MOMENTS)):
            chosen(options[name], known, f"--{name}")
        with Kafka(partitions=options["partitions"], config=configs, folder=folder, port=options["port"]) as kafka:
            for topic in filter(None, (options["topic"], options["results_topic"], *options["create"])):
                kafka.topic(topic, exact=True)
            command = [word.replace("{bootstrap}", kafka.bootstrap) for word in options["command"]]
            results = _results(kafka, options)
            program = kafka.run(command, instances=options["instances"], dependencies=dependencies)
            code = _run(program, results, options)
    except (ValueError, RuntimeError) as error:
        raise Usage(str(error).partition(" (log: ")[0]) from None
    finally:
        if code == DONE:
            shutil.rmtree(folder, ignore_errors=True)
    return code


def _results(kafka: Kafka, options: dict[str, Any]) -> Results:
    if options["results_topic"] is not None:
        return lambda: kafka.records(options["results_topic"], "read_committed")
    if options["results_command"] is not None:
        return _output_of(options["results_command"], options["timeout"])
    return Path(options["file"])


def _output_of(line: str, timeout_s: float) -> Callable[[], bytes]:
    def output() -> bytes:
        try:
            done = subprocess.run(  # noqa: S602  # the user's own line
                line, shell=True, stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout_s, check=False
            )
        except subprocess.TimeoutExpired:
            raise Usage(f"--results-command did not end in {timeout_s:g} s") from None
        if done.returncode:
            said = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise Usage(f"--results-command ends with exit code {done.returncode}: {said or 'it prints no error'}")
        return done.stdout

    return output


def _run(program: Program, results: Results, options: dict[str, Any]) -> int:
    from tautolog.testing.application.check import NotProcessed, Unfinished

    passed: list[int] = []
    counts = {"records": 0, "faults": 0}

    def on_passed(seed: int, records: int, faults: int) -> None:
        if not options["as_json"]:
            printing.line(f"seed {seed}: {records - counts['records']} records, {faults - counts['faults']} faults")
        passed.append(seed)
        counts.update(records=records, faults=faults)

    program.report_to(on_passed, _repeat)
    code, failure, struck = DONE, None, {}
    try:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", UserWarning)
            struck = program.assert_survives(
                options["topic"],
                results,
                value=options["value"],
                key=options["key"],
                headers=pairs(options["headers"], "--header"),
                id=options["field"],
                allow=options["allow"],
                seeds=(options["seeds"] or SEEDS) if options["seed"] is None else [options["seed"]],
                faults=options["faults"] or None,
                moments=options["moments"] or None,
                timeout=options["timeout"],
            )
    except NotProcessed as error:
        code, failure = UNKNOWN if isinstance(error, Unfinished) else VIOLATED, str(error)
    said = [str(one.message) for one in caught]
    for text in said:
        printing.problem(text)
    if options["as_json"]:
        printing.show_json(
            {"outcome": OUTCOMES[code], "passed_seeds": passed, **counts, "failure": failure, "warnings": said}
        )
    elif failure is None:
        moments = [moment for moment in ALL_MOMENTS if any(moment == one for _, one in struck)]
        printing.line(f"holds, with faults at these moments: {', '.join(moments)}")
    else:
        printing.lines(program.report(), err=True)
        printing.lines(f"{OUTCOMES[code]}: {failure}")
    return code


def _repeat(seed: int) -> str:
    """The same command line with this seed alone. The options end where the user's command begins."""
    command = list(click.get_current_context().params["command"])
    words, kept = iter(sys.argv[sys.argv.index("test") + 1 : -len(command)]), []
    for word in words:
        if word in {"--seed", "--seeds"}:
            next(words)
        elif word != "--" and not word.startswith(("--seed=", "--seeds=")):
            kept.append(word)
    return f"Run it again:  {shlex.join(['tautolog', 'test', '--seed', str(seed), *kept, '--', *command])}"
