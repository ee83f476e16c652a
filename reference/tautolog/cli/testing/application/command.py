"""`tautolog test`: `assert_survives` for people without pytest. It starts a broker of its own, and touches no other Kafka."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial, wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import attrs
import click
from click.core import ParameterSource

from tautolog.cli import option_types, printing
from tautolog.cli.errors import DONE, UNKNOWN, VIOLATED, Usage
from tautolog.cli.remote import pair, pairs
from tautolog.cli.testing.application import option_file
from tautolog.cli.testing.application.reports import Verdict, write_without_verdict
from tautolog.cli.testing.application.schemas import PLACEHOLDER, with_schema_registry
from tautolog.local.programs.names import ALL_MOMENTS, ERRORS_S, NAMES, OUTAGE_S
from tautolog.testing.application.passwords import VARIABLE, Passwords
from tautolog_files import expand
from tautolog_files.outputs import JUNIT

if TYPE_CHECKING:
    from tautolog.testing.application.places import Results
    from tautolog.testing.application.program import Program
    from tautolog.testing.application.setup.service import Service
    from tautolog.testing.application.shell import Shell

SEEDS: Final = 3
AGAIN: Final = "Run it again:  "
FREE_TEXT: Final = frozenset(
    {
        "command",
        "process",
        "env",
        "set",
        "login",
        "header",
        "reset",
        "results-command",
        "dead-letters-command",
        "load-command",
        "invariant",
    }
)
REGISTRY: Final = "SCHEMA_REGISTRY_URL"
FILE: Final = option_types.Path(dir_okay=False, path_type=Path)


def _names(_context: click.Context, _option: click.Parameter, texts: tuple[str, ...]) -> list[str]:
    return [name.strip() for text in texts for name in text.split(",")]


def _named(_context: click.Context, option: click.Parameter, texts: tuple[str, ...]) -> dict[str, str]:
    found = dict(pair(text, option.opts[0]) for text in texts)
    if len(found) < len(texts):
        raise Usage(f"{option.opts[0]}: each needs a name of its own")
    return found


class WithReport(option_file.WithOptionFile):
    """Replaces the report of an earlier test even if the options are wrong."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        words = args[: args.index("--")] if "--" in args else list(args)
        try:
            return super().parse_args(ctx, args)
        except option_types.Overwrite:
            raise
        except click.ClickException:
            typed = re.findall(r"\0--junit-xml[=\0]([^\0]+)", "\0" + "\0".join(words))
            path = typed[-1] if typed else option_file.value_in_file(ctx, "junit-xml")
            if isinstance(path, str) and "--init" not in words:
                option_types.require_replaceable("--junit-xml", expand(path), JUNIT)
                write_without_verdict(expand(path), "the test has not started, because its options are wrong")
            raise


def _reported(test: Callable[..., int]) -> Callable[..., int]:
    """Leave a failing report if the test ends without a verdict, and keep passwords out of the message."""

    @wraps(test)
    def command(**options: Any) -> int:
        if options["init"]:
            option_file.add_tables_of_file(click.get_current_context())
        option_file.warn_of_replaced_tables(click.get_current_context())
        path = None if options["init"] else options["junit_xml"]
        if path is not None:
            write_without_verdict(path, "the test has begun, but has not ended")
        try:
            return test(**options)
        except Usage as error:
            message = _passwords(options).hide(error.message)
            if path is not None:
                write_without_verdict(path, message)
            raise Usage(message) from None

    return command


@click.command(cls=WithReport, context_settings={"show_default": True, "allow_interspersed_args": False})
@click.argument("command", cls=option_file.ArgumentsOrFile, nargs=-1, metavar="COMMAND [ARGUMENT]…")
@click.option(
    "--config",
    type=FILE,
    expose_value=False,
    help="A TOML file with the `command` and any of these options. Command-line options override the file.  [default: "
    "tautolog.toml, unless the program is given on the command line]",
)
@click.option(
    "--init",
    is_flag=True,
    help="Observe the program without faults, and draft the TOML file, with questions about anything that could not be "
    "detected. Run it again after answering them.",
)
@click.option(
    "--process",
    "processes",
    metavar="NAME=LINE",
    multiple=True,
    callback=_named,
    help="Shell command for an additional process of the program. Each process gets its own faults and restarts. Repeatable.",
)
@click.option(
    "--topic",
    "topics",
    metavar="NAME",
    multiple=True,
    callback=_names,
    help="The program's input topic. Multiple topics imply --compare.",
)
@click.option("--results", "files", type=FILE, multiple=True, help="A file with one result per line. Repeatable.")
@click.option(
    "--results-command",
    "lines",
    metavar="LINE",
    multiple=True,
    help="Shell command that prints the results. Repeatable.",
)
@click.option(
    "--results-topic",
    "results_topics",
    metavar="NAME",
    multiple=True,
    callback=_names,
    help="A topic whose records are results. Repeatable.",
)
@click.option(
    "--dead-letters",
    metavar="TOPIC",
    multiple=True,
    callback=_names,
    help="The program's dead-letter topic, or `none` if it never gives up on a record. Repeatable.",
)
@click.option(
    "--dead-letters-command",
    "letter_lines",
    metavar="LINE",
    multiple=True,
    help="Shell command that prints the values of the dead letters. Repeatable.",
)
@click.option(
    "--invariant",
    metavar="LINE",
    multiple=True,
    help="Shell command that checks your own invariant after each run. It is violated if the command fails or prints "
    "anything, so a query for the wrong rows is enough. Repeatable.",
)
@click.option("--reset", metavar="LINE", help="Shell command that deletes the results and all other program state.")
@click.option(
    "--value",
    default="{n}",
    help="Template for record values. {n} is the record number, {uuid} is a UUID derived from it, and {n:int32}, "
    "{n:int64} and {n:float64} are its binary encodings. {n%5} and {uuid%5} cycle through five values.",
)
@click.option("--key", help="Template for record keys, as for --value.  [default: two keys per partition]")
@click.option(
    "--header",
    "headers",
    metavar="NAME=VALUE",
    multiple=True,
    callback=_named,
    help="Template for a record header, as for --value. Repeatable.",
)
@click.option(
    "--id",
    "field",
    metavar="FIELD",
    help="The JSON field that contains the record's id, such as order.id.  [default: the whole value]",
)
@click.option(
    "--compare",
    is_flag=True,
    help="Compare the results with those of a fault-free run, instead of looking for ids. The next four options imply it.",
)
@click.option(
    "--ignore",
    metavar="[PLACE:]FIELD",
    multiple=True,
    callback=_names,
    help="Exclude this JSON field or column number from the comparison. Repeatable.",
)
@click.option(
    "--last-value",
    metavar="PLACE[:FIELD]",
    multiple=True,
    callback=_names,
    help="Compare only the last value per key in PLACE (a results topic, file or command). For a file or command, FIELD "
    "names the key. Repeatable.",
)
@click.option(
    "--load",
    type=FILE,
    multiple=True,
    help="Send the records in this file: a backup, or JSON Lines as for `produce --json`. Repeatable.",
)
@click.option(
    "--load-command",
    metavar="LINE",
    help="Shell command that sends request {n}, instead of producing records. The request counts as accepted if the "
    "command prints something and exits with 0.",
)
@click.option("--records", type=click.IntRange(1), help="Number of records or requests per run with --compare.")
@click.option(
    "--allow",
    metavar="WHAT,…",
    multiple=True,
    callback=_names,
    help="Anomalies to tolerate: loss, duplicates, reordering, late-start (records that auto.offset.reset=latest "
    "skips before the first commit), and no-recovery (the opposite of --require recovery). Also the doubts that "
    'would make the verdict "unknown": blind-spots, idle-instances and untested-servers.',
)
@click.option(
    "--require",
    metavar="WHAT,…",
    multiple=True,
    callback=_names,
    help="Further guarantees: recovery (after an error or a refused commit, the program neither hangs nor gives up "
    'healthy inputs). Any other hang is "unknown".  [default: recovery, unless --allow has no-recovery]',
)
@click.option(
    "--seeds",
    type=click.IntRange(1),
    help=f"Number of seeds to run. Each seed chooses different faults.  [default: {SEEDS}]",
)
@click.option("--seed", type=int, help="Run only this seed.")
@click.option("--faults", metavar="FAULT,…", multiple=True, callback=_names, help=f"Faults to inject, from: {NAMES}.")
@click.option(
    "--exclude-faults",
    metavar="FAULT,…",
    multiple=True,
    callback=_names,
    help="Faults to leave out, such as outage or stop-during-outage.",
)
@click.option(
    "--outage",
    type=option_types.Amount("seconds", 1, 86_400),
    help="Seconds for which Kafka and each dependency are down in an outage. The error responses of a dependency "
    f"last as long, but at most {ERRORS_S} s.  [default: {OUTAGE_S}]",
)
@click.option(
    "--moments",
    metavar="MOMENT,…",
    multiple=True,
    callback=_names,
    help=f"Injection points to use, from: {', '.join(ALL_MOMENTS)}.",
)
@click.option(
    "--dependency",
    "dependencies",
    metavar="NAME=[LOCAL_PORT:]HOST:PORT",
    multiple=True,
    callback=_named,
    help="A server that the program depends on. Faults are injected through a proxy, whose address is passed in "
    "NAME_ADDRESS, NAME_HOST and NAME_PORT, and replaces {NAME} and HOST:PORT in the arguments and the environment. "
    "LOCAL_PORT gives the proxy a fixed port, for a program that has the address in a config file. Repeatable.",
)
@click.option(
    "--env",
    metavar="NAME=VALUE",
    multiple=True,
    callback=_named,
    help="Set an environment variable for the program. NAME=$NAME takes it from your shell. Repeatable.",
)
@click.option("--instances", type=click.IntRange(1), default=1, help="Number of program instances to run concurrently.")
@click.option("--partitions", type=click.IntRange(1), default=3, help="Partitions per topic.")
@click.option("--create", metavar="TOPIC,…", multiple=True, callback=_names, help="Additional topics to create.")
@click.option("--port", type=click.IntRange(1, 65_535), help="The broker's port.  [default: a free one]")
@click.option(
    "--login",
    metavar="USER:PASSWORD",
    help="Make the broker require these credentials (PLAIN or SCRAM, without TLS). A password of the form $NAME is read "
    "from that environment variable.",
)
@click.option(
    "--set", "configs", metavar="NAME=VALUE", multiple=True, callback=_named, help="Set a broker config. Repeatable."
)
@click.option(
    "--timeout",
    type=option_types.Amount("seconds", 1, 86_400),
    default=30,
    help="Seconds to wait for each result and each commit.",
)
@click.option(
    "--start-timeout",
    type=option_types.Amount("seconds", 1, 86_400),
    help="Seconds to wait for the program to start.  [default: 60, or --timeout if that is longer]",
)
@click.option(
    "--deadline",
    type=option_types.Amount("seconds", 1, 30 * 86_400),
    default=900,
    help="Time limit per run, in seconds. There is one run per seed, or several with --compare.",
)
@click.option("--verbose", is_flag=True, help="Also print where the time went, on standard error.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@click.option("--junit-xml", type=option_types.Output(JUNIT, dir_okay=False), help="Write a JUnit XML report for CI.")
@_reported
@with_schema_registry
def test(**options: Any) -> int:
    """Inject faults into your program, and check that it loses no message.

    Start with `tautolog test --init -- COMMAND`, which writes tautolog.toml. After that, `tautolog test` needs no arguments.

    COMMAND is a service in any language. The test starts a broker and passes its address in KAFKA_BOOTSTRAP_SERVERS. The address also
    replaces {bootstrap} in the arguments and in --env. Faults are injected around the program's fetches, commits, produces,
    transactions and rebalances.

    The program's results must contain each record's id exactly once, in order per key. Results from earlier runs are ignored. With
    --compare, the results must instead match those of a fault-free run, which suits filters, joins, counts and web services.

    Exit codes: 0 holds, 1 violated, 2 unknown: the program did not start or did not finish, its results vary even
    without faults, or the test could have missed a loss. The message names the option that settles it.
    """
    from tautolog.testing.application.arguments import ALLOWED, REQUIRED
    from tautolog.testing.application.check import chosen

    context = click.get_current_context()
    if not options["command"] and not options["processes"]:
        raise Usage(
            "say which program to test: begin with tautolog test --init -- COMMAND, or give its command after the options"
        )
    try:
        for name, known in (("allow", ALLOWED), ("require", REQUIRED), ("moments", ALL_MOMENTS)):
            chosen(options[name], known, f"--{name}")
        for option in ("faults", "exclude-faults"):
            for name in options[option.replace("-", "_")]:
                NAMES.require(name, f"--{option}")
        if options["init"]:
            return _init(context, options)
        if not (options["files"] or options["lines"] or options["results_topics"]):
            advice = f", or answer that question in {option_file.file_of(context)}" * option_file.has_file(context)
            raise Usage(
                f"say where the program has its results: give --results, --results-command or --results-topic{advice}"
            )
        verdict = _test(options).without(_passwords(options))
    except (ValueError, RuntimeError) as error:
        raise Usage(str(error).partition(" (log: ")[0]) from None
    if options["junit_xml"] is not None:
        _for_storage(verdict).write_junit(options["junit_xml"])
    if options["as_json"]:
        printing.show_json(verdict.document())
    else:
        verdict.show()
    for text in verdict.warnings:
        printing.problem(text)
    return verdict.code


def _init(context: click.Context, options: dict[str, Any]) -> int:
    from tautolog.cli.testing.application.init import init
    from tautolog.testing.application.setup.sampling import Sample

    typed = option_file.as_keys(context, ParameterSource.COMMANDLINE)
    given = option_file.as_keys(context, ParameterSource.COMMANDLINE, ParameterSource.DEFAULT_MAP)
    if "json" in typed:
        raise Usage("--init prints no JSON: leave out --json")
    if len(given.keys() & {"value", "load", "load-command"}) > 1:
        raise Usage("give only one kind of input: value, load or load-command")
    if given.keys() >= {"topic", "load-command"}:
        raise Usage("a load command is the only input: remove `topic`, or move it to `create`")
    sample = Sample(
        value=given.get("value"),
        commands=_commands_for_results(options),
        timeout_s=options["timeout"],
        start_timeout_s=options["start_timeout"],
        **{
            name: options[name]
            for name in ("topics", "key", "headers", "load", "load_command", "reset", "results_topics", "files")
        },
    )
    return init(option_file.file_of(context), _service(options), sample, given, typed, _passwords(options))


def _service(options: dict[str, Any]) -> Service:
    from tautolog.testing.application.program import name_of
    from tautolog.testing.application.setup.service import Service
    from tautolog.testing.application.shell import other_clusters

    commands = {name: ["/bin/sh", "-c", line] for name, line in options["processes"].items()}
    if words := list(options["command"]):
        name = (
            (re.sub(r"^[^A-Za-z]+|[^\w-].*", "", name_of(words), flags=re.ASCII) or "main")
            if commands
            else name_of(words)
        )
        if name in commands:
            raise Usage(f"--process {name}: COMMAND has that name, so choose another one")
        commands = {name: words, **commands}
    env = _environment(options["env"], options["processes"])
    topics = (topic for name in ("topics", "results_topics", "dead_letters", "create") for topic in options[name])
    for name in other_clusters(env):
        printing.problem(
            f"your shell has {name}, which the program and the test's shell commands inherit; if it names Kafka, give --env {name}={{bootstrap}}"
        )
    if REGISTRY in env:
        commands = {
            name: [word.replace(PLACEHOLDER, env[REGISTRY]) for word in words] for name, words in commands.items()
        }
    return Service(
        commands=commands,
        env=env,
        topics=dict.fromkeys(topics),
        configs=pairs(tuple(map("=".join, options["configs"].items())), "--set"),
        login=None if options["login"] is None else _login(options["login"], env),
        **{name: options[name] for name in ("dependencies", "instances", "partitions", "port")},
    )


def _login(text: str, env: dict[str, str]) -> tuple[str, str]:
    user, _, password = text.partition(":")
    if re.fullmatch(VARIABLE, password):
        variable, password = password[1:], {**os.environ, **env}.get(password[1:], "")
        if not password:
            raise Usage(f"--login: the variable {variable} is not set")
    if not user or not password:
        raise Usage("--login: write USER:PASSWORD")
    return user, password


def _passwords(options: dict[str, Any]) -> Passwords:
    names = ("command", "lines", "letter_lines", "invariant", "topics", "results_topics")
    texts = [text for name in names for text in options[name]] + list(options["processes"].values())
    texts += (options[name] for name in ("reset", "load_command") if options[name])
    password = (options["login"] or "").partition(":")[2]
    variables = {name: text for name, text in options["env"].items() if text != f"${name}"}
    of_login = {
        "password": {**os.environ, **variables}.get(password[1:], password) if password[:1] == "$" else password
    }
    return Passwords([shlex.join(options["command"]), *texts], os.environ, options["env"], options["configs"], of_login)


def _test(options: dict[str, Any]) -> Verdict:
    """The folder has the logs, so it stays after a failure."""
    from tautolog.local.supervised import ENDED

    seeds, service = _seeds(options), _service(options)
    folder, code = Path(tempfile.mkdtemp(prefix="tautolog-")), DONE
    try:
        with service.kafka(folder) as kafka:
            shell = service.shell(kafka)
            program = service.program(kafka)  # the check starts it, after the first reset
            verdict = _run(program, shell, seeds, options, partial(service.why_not_served, kafka))
            _add_servers(verdict, program)
            verdict.warnings = kafka.notices()
            code = verdict.code
    except RuntimeError as error:
        if not str(error).startswith(ENDED):
            raise
        code = UNKNOWN
        raise RuntimeError(f"{ENDED}: the logs in {folder} may say why") from None
    finally:
        if code == DONE:
            shutil.rmtree(folder, ignore_errors=True)
    return verdict


def _add_servers(verdict: Verdict, program: Program) -> None:
    """Move the servers without faults from the list of what was not tried into the verdict itself."""
    from tautolog.testing.application.servers import AS_OPTION, IN_TOML

    context = click.get_current_context()
    is_typed = context.get_parameter_source("dependencies") is ParameterSource.COMMANDLINE  # that overrides the file
    form = IN_TOML if option_file.has_file(context) and not is_typed else AS_OPTION
    for server in program._servers_without_faults():  # noqa: SLF001  # users need not see it
        verdict.servers[server.address] = server.described, server.advice(form)
        verdict.not_tried = [text for text in verdict.not_tried if text != server.not_tried]


def _seeds(options: dict[str, Any]) -> int | list[int]:
    """The line that repeats a seed must also work if the file has `seeds`."""
    if options["seed"] is not None and options["seeds"] is not None:
        sources = [click.get_current_context().get_parameter_source(name) for name in ("seed", "seeds")]
        if sources[0] is sources[1]:
            raise Usage("--seed runs one seed: leave out --seeds")
        if sources[1] is ParameterSource.COMMANDLINE:
            return int(options["seeds"])
    return (options["seeds"] or SEEDS) if options["seed"] is None else [options["seed"]]


def _commands_for_results(options: dict[str, Any]) -> dict[str, str]:
    """The commands are named `command`, `command-2` and so on."""
    return {f"command-{number}".removesuffix("-1"): line for number, line in enumerate(options["lines"], 1)}


def _results(options: dict[str, Any], shell: Shell) -> dict[str, Results]:
    """A file is named as it is given."""
    found: dict[str, Results] = {str(path): path for path in options["files"]}
    if len(found) < len(options["files"]):
        raise Usage("--results has a file twice")
    for name, line in _commands_for_results(options).items():
        found[name] = partial(shell.run, line, "--results-command", options["timeout"])
    return found


def _from_shell(name: str) -> str:
    """`--init` writes `$NAME` in the place of a password."""
    if name not in os.environ:
        raise Usage(f"--env {name}=${name}: the variable {name} is not set in your shell")
    return os.environ[name]


def _environment(given: dict[str, str], processes: dict[str, str]) -> dict[str, str]:
    given = {name: _from_shell(name) if text == f"${name}" else text for name, text in given.items()}
    if any(click.get_current_context().params[name] for name in ("schema_registry", "schemas", "schema_compatibility")):
        url = os.environ[REGISTRY]
        return {REGISTRY: url} | {name: text.replace(PLACEHOLDER, url) for name, text in given.items()}
    for option, texts in (("--env", given), ("--process", processes)):
        if any(PLACEHOLDER in text for text in texts.values()):
            raise Usage(f"{option} has {PLACEHOLDER}: add --schema-registry")
    return given


def _run(
    program: Program,
    shell: Shell,
    seeds: int | list[int],
    options: dict[str, Any],
    why_not_served: Callable[[], list[str]],
) -> Verdict:
    from tautolog.testing.application.check import NotProcessed, NotRecovered, Unfinished
    from tautolog.testing.application.setup.diagnosis import last_lines
    from tautolog.testing.application.shell import CommandFailed

    verdict, began = Verdict(program.name), time.monotonic()

    def ended(_seed: int, records: int, faults: int) -> None:
        verdict.records, verdict.faults = records, faults

    def passed(seed: int, records: int, faults: int) -> None:
        if not options["as_json"]:
            sent = printing.count(records - verdict.records, "record")
            printing.line(f"seed {seed}: {sent}, {printing.count(faults - verdict.faults, 'fault')}")
        verdict.seconds[seed] = time.monotonic() - began - sum(verdict.seconds.values())
        ended(seed, records, faults)

    letters = [partial(shell.run, one, "--dead-letters-command", options["timeout"]) for one in options["letter_lines"]]
    same = ("value", "key", "headers", "allow", "timeout", "start_timeout", "deadline", "results_topics", "reset")
    of_comparison = ("compare", "ignore", "last_value", "load", "load_command", "records")
    try:
        with printing.status() as progress:
            program.report_to(passed, _repeat, ended, progress, printing.above_status)
            program._passwords = _passwords(options)  # noqa: SLF001  # users need not see it
            struck = program.assert_survives(
                options["topics"],
                _results(options, shell),
                id=options["field"],
                seeds=seeds,
                dead_letters=[*options["dead_letters"], *letters],
                faults=options["faults"] or None,
                moments=options["moments"] or None,
                exclude_faults=options["exclude_faults"],
                outage=options["outage"],
                require=options["require"],
                invariant=options["invariant"],
                **{name: options[name] for name in same + of_comparison},
            )
        verdict.moments = [moment for moment in ALL_MOMENTS if any(moment == one for _, one in struck)]
    except NotProcessed as error:
        verdict.code, verdict.failure = UNKNOWN if isinstance(error, Unfinished) else VIOLATED, str(error)
        verdict.log, verdict.history = str(program.log), error.history_path
        if isinstance(error, NotRecovered) and (killed := error._killed):  # noqa: SLF001  # same
            first, *rest = last_lines(program.output, killed)
            verdict.before_kill = [f"The test has killed {killed}. {first}", *rest]
        if verdict.code == UNKNOWN and not verdict.faults:
            first, *rest = verdict.failure.split("\n")
            verdict.failure = "\n".join([first, *why_not_served(), *rest])
    except CommandFailed:  # the program may have failed before it has created its table
        printing.lines(program.report(), err=True)
        raise
    if options["verbose"]:
        printing.lines("\n".join(["The test has waited for:", *program._times]), err=True)  # noqa: SLF001  # same
    verdict.not_recovered = program.not_recovered
    verdict.not_tried, verdict.output, verdict.total_s = program.not_tried, program.output, time.monotonic() - began
    return verdict


def _repeat(seed: int) -> str:
    """Return the user's command line with this seed alone. The options end where the command of the program begins."""
    context = click.get_current_context()
    is_given = context.get_parameter_source("command") is ParameterSource.COMMANDLINE
    command = list(context.params["command"]) * is_given
    words, kept = iter(sys.argv[sys.argv.index("test") + 1 : len(sys.argv) - len(command)]), []
    for word in words:
        if word in {"--seed", "--seeds"}:
            next(words)
        elif word != "--" and not word.startswith(("--seed=", "--seeds=")):
            kept.append(word)
    again = [*kept, *["--"] * is_given, *command]
    return f"{AGAIN}tautolog test {shlex.join(['--seed', str(seed), *map(_passwords(context.params).hide, again)])}"


def _for_storage(verdict: Verdict) -> Verdict:
    """A secret on the command line may have a name that does not give it away. So a stored report does not repeat free text."""
    typed = option_file.as_keys(click.get_current_context(), ParameterSource.COMMANDLINE)
    if verdict.failure is None or not typed.keys() & FREE_TEXT:
        return verdict
    shorter = re.sub(rf"(?s){AGAIN}tautolog test (--seed \S+).*", rf"{AGAIN}the same command with \1", verdict.failure)
    return attrs.evolve(verdict, failure=shorter)
