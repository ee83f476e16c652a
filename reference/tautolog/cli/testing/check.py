"""`tautolog check`: check recorded histories, in one file or in many, on all cores."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tautolog.cli import option_types, printing, saved_files
from tautolog.cli.errors import Usage, abandon_output
from tautolog.history.file import HISTORY
from tautolog_files import PACKED_SUFFIXES
from tautolog_files.outputs import HTML

if TYPE_CHECKING:
    from concurrent.futures import ProcessPoolExecutor

    from tautolog_checkers.files import Checked, Options
    from tautolog_checkers.verdict import Verdict

SUFFIXES = (".jsonl", ".ndjson", ".json", ".edn", ".log", ".txt", ".packed", *PACKED_SUFFIXES)
"""The suffixes of the files that are checked in a folder."""
VERBOSE = click.option("--verbose", is_flag=True, help="Also print the details of the check, such as its rules.")


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("paths", nargs=-1, required=True, metavar="FILE|FOLDER…", type=option_types.Path(path_type=Path))
@click.option(
    "--model",
    metavar="NAME",
    help="The data type: kafka, register, cas-register, kv, queue, log, … or MODULE:CLASS. Auto-detected by default.",
)
@click.option("--format", "format_", metavar="NAME", help="The format of the files. Auto-detected by default.")
@click.option(
    "--rules",
    metavar="NAME",
    help="Which anomalies are forbidden, for example at-least-once. Default: the rules that the history names.",
)
@click.option("--ww-deps", is_flag=True, help="Include write-write dependencies in cycle detection.")
@click.option("--initial", metavar="JSON", help="The model's initial state.")
@click.option(
    "--limit-seconds",
    type=option_types.Amount("seconds", min=0, min_open=True),
    help="Time limit per file. If it is reached, the verdict is unknown.",
)
@click.option("--limit-mb", type=option_types.Amount("MB", min=0, min_open=True), help="Memory limit per file.")
@click.option("--lenient", is_flag=True, help="Skip malformed events and count them.")
@click.option("--ignore-times", is_flag=True, help="Keep the order of the lines, even if their times contradict it.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
@click.option(
    "--html",
    "page",
    metavar="OUT",
    type=option_types.Output(HTML),
    help="Write an HTML timeline of a single history to OUT.",
)
@click.option(
    "--certificate", is_flag=True, help="If a history holds, print an order of operations that explains all results."
)
@VERBOSE
def check(
    paths: tuple[Path, ...],
    *,
    model: str | None,
    format_: str | None,
    rules: str | None,
    ww_deps: bool,
    initial: str | None,
    limit_seconds: float | None,
    limit_mb: float | None,
    lenient: bool,
    ignore_times: bool,
    as_json: bool,
    page: Path | None,
    certificate: bool,
    verbose: bool,
) -> int:
    """Check recorded histories against the guarantees of Kafka or another data type.

    A history contains client requests and their responses. Formats: JSON Lines, Jepsen's EDN, elle-cli, Porcupine.
    The history that a failed `tautolog test` has saved gets the verdict of that test again.

    Exit codes: 0 all hold, 1 one is violated, 2 one is unknown.
    """
    from tautolog.testing.application.history_file import is_history
    from tautolog_checkers.files import Options

    if model is not None and ":" in model and str(Path.cwd()) not in sys.path:
        sys.path.insert(0, str(Path.cwd()))  # so that MODULE:CLASS is found in this folder
    options = Options(
        model=model,
        format=format_,
        rules=rules,
        ww_deps=ww_deps,
        initial=initial,
        limit_seconds=limit_seconds,
        limit_mb=limit_mb,
        lenient=lenient,
        certificate=certificate,
        ignore_times=ignore_times,
    )
    files = list(_files(paths))
    if page is not None and len(files) != 1:
        raise Usage(f"--html works with one file, not with {len(files)}")
    refused: list[Usage] = []
    of_tests = list(filter(is_history, files))
    others = [file for file in files if file not in of_tests]
    if len(files) == 1:
        results = [(_check_test if of_tests else check_one)(files[0], options, page)]
    else:
        results = _check_all(others, options, refused) if others else []
        for file in of_tests:
            try:
                results.append(_check_test(file, options, None))
            except Usage as error:
                refused.append(error)
    if not results:
        raise _all_of(refused)
    worst = max(result.verdict.outcome for result in results)
    try:
        if as_json:
            document = {"verdict": str(worst), "files": [result.as_json() for result in results]}
            printing.json_line(document)
        elif len(results) == 1 and Path(results[0].file) in of_tests:
            printing.lines(f"{worst}: {results[0].verdict.reason}")
        elif len(results) == 1:
            print_verdict(results[0], certificate=certificate, verbose=verbose)
        else:
            _print_table(results, certificate=certificate, verbose=verbose)
    except BrokenPipeError:  # the exit code still gives the verdict
        abandon_output()
    if refused:
        raise _all_of(refused)
    return (0, 2, 1)[worst]


def _all_of(refused: list[Usage]) -> Usage:
    """Create one error message for all files that could not be checked."""
    more = f" (and {len(refused) - 1} more)" if len(refused) > 1 else ""
    return Usage(f"{refused[0].message}{more}")


def _files(paths: tuple[Path, ...]) -> Iterator[Path]:
    """The files to check, also those in folders, in a fixed order."""
    for path in paths:
        if path.is_dir():
            found = sorted(child for child in path.rglob("*") if child.is_file() and child.suffix.lower() in SUFFIXES)
            if not found:
                raise Usage(f"{path}: this folder has no file with one of the suffixes {', '.join(SUFFIXES)}")
            yield from found
        elif path.exists():
            yield path
        else:
            raise Usage(f"{path}: no such file or folder")


def check_one(file: Path, options: Options, page: Path | None) -> Checked:
    """Check one file in this process, and write its page if requested."""
    from tautolog_checkers.files import check_loaded

    try:
        checked, history = check_loaded(file, options, keep=page is not None)
    except (OSError, ValueError) as error:
        raise _usage(error, file) from error
    if page is not None:
        from tautolog_checkers.report.page import write_page

        try:
            write_page(page, history, checked.verdict, file.name)
        except OSError as error:
            raise _usage(error, page) from error
    return checked


def _check_test(file: Path, options: Options, page: Path | None) -> Checked:
    from tautolog.cli.testing.application import histories

    return histories.check(file, options, page)


def _usage(error: OSError | ValueError, file: Path) -> Usage:
    """The message for a malformed file or a wrong option. Any other error is raised again."""
    from tautolog_checkers.checker import CheckError
    from tautolog_checkers.history.problems import HistoryError

    if isinstance(error, HistoryError):
        return Usage(f"{error}{saved_files.advice(file, HISTORY)}")
    if isinstance(error, CheckError):
        return Usage(f"{file}: {error}{saved_files.advice(file, HISTORY)}")
    if isinstance(error, OSError):
        return Usage(f"{error.filename or file}: {os.strerror(error.errno or 0)}")
    raise error


def _check_all(files: list[Path], options: Options, refused: list[Usage]) -> list[Checked]:
    """Check many files on all cores. Files that cannot be checked are added to `refused`."""
    from concurrent.futures.process import BrokenProcessPool

    from rich.progress import Progress

    from tautolog_checkers.files import check_file

    results: list[Checked] = []
    console = printing.console(stderr=True)
    with Progress(console=console, disable=not console.is_terminal, transient=True) as progress:
        task = progress.add_task("checking", total=len(files))
        with _workers(min(len(files), os.cpu_count() or 1), options) as pool:
            futures = [pool.submit(check_file, file, options) for file in files]
            for file, future in zip(files, futures, strict=True):
                try:
                    results.append(future.result())
                except (OSError, ValueError) as error:
                    refused.append(_usage(error, file))
                except BrokenProcessPool:  # one file needed too much memory: check this one again, alone
                    try:
                        results.append(_check_alone(file, options))
                    except Usage as error:
                        refused.append(error)
                progress.advance(task)
    return results


def _workers(count: int, options: Options) -> ProcessPoolExecutor:
    """Worker processes. With a limit of memory, each checks one file only, because Python keeps memory."""
    from tautolog.common.processes import process_pool

    return process_pool(count, start=None) if options.limit_mb is None else process_pool(count, max_tasks=1)


def _check_alone(file: Path, options: Options) -> Checked:
    """Check one file in its own process. If the system kills the process, the verdict is unknown."""
    from concurrent.futures.process import BrokenProcessPool

    from tautolog_checkers.files import Checked, check_file
    from tautolog_checkers.verdict import Outcome, Verdict

    with _workers(1, options) as pool:
        try:
            return pool.submit(check_file, file, options).result()
        except (OSError, ValueError) as error:
            raise _usage(error, file) from error
        except BrokenProcessPool:
            verdict = Verdict(
                outcome=Outcome.UNKNOWN,
                reason="the system killed the checker, probably because it used too much memory",
            )
            return Checked(file=str(file), verdict=verdict, load_seconds=0.0)


def print_verdict(result: Checked, *, certificate: bool = False, allowed: bool = True, verbose: bool = False) -> None:
    """Print one verdict with its reasons. With `allowed`, also list the anomalies that the rules allow."""
    from tautolog_checkers.guarantees import broken_guarantee
    from tautolog_checkers.report.text import abridged, remarks

    verdict = result.verdict
    printing.line(f"{result.file}: {verdict.outcome}{_what_was_checked(verdict)}")
    if verbose:
        for name, detail in (("model", verdict.model), ("algorithm", verdict.algorithm), ("rules", verdict.rules)):
            if detail:
                printing.line(f"  {name}: {detail}")
    printing.line(f"  {abridged(verdict.reason)}")
    guarantee = broken_guarantee(verdict)
    if guarantee is not None:
        printing.line(f"  broken guarantee: {guarantee}")
    _print_sources(verdict)
    for remark in remarks(verdict):
        printing.line(f"  {remark}")
    for name, count in verdict.anomalies.items():
        if not allowed and name not in verdict.forbidden:
            continue
        printing.line(f"  {name}: {count}" + ("" if name in verdict.forbidden else " (allowed)"))
        for anomaly in verdict.examples[name][:3]:
            printing.line(f"    {abridged(anomaly.text)}")
    if len(verdict.partitions) > 1:
        broken = [str(key) for key, outcome in verdict.partitions.items() if outcome != 0]
        named = ", ".join(broken[:20]) + (f" and {len(broken) - 20} more" if len(broken) > 20 else "")
        printing.line(f"  {len(verdict.partitions)} keys" + (f", not holding: {named}" if broken else ""))
    if verdict.witness:
        printing.line(f"  witness: operations {', '.join(map(str, verdict.witness))}")
    for state in verdict.last_states:
        printing.line(f"  {abridged(state.text)}")
    if certificate:
        _print_certificate("", verdict)
    _print_skipped(result)


def _print_sources(verdict: Verdict) -> None:
    """Tell what the checkers have found from what the run has reported, and name what they have not seen."""
    from tautolog_checkers.kafka.checks.run_events import FAILED, UNCONVERGED
    from tautolog_checkers.report.text import abridged
    from tautolog_checkers.verdict import QUOTED

    if (quoted := verdict.quoted) is not None:
        if QUOTED not in verdict.reason:
            printing.line(f"  {QUOTED}: {abridged(f'{quoted.name}: {quoted.text}')}")
        own = [name for name in verdict.forbidden if name not in {FAILED, UNCONVERGED}]
        printing.line(f"  found in the operations: {', '.join(own) or 'no forbidden anomaly'}")
    for topic, reason in verdict.left_out.items():
        printing.line(f"  {abridged(f'not checked: the topic {topic}, because {reason}')}")


def _what_was_checked(verdict: Verdict) -> str:
    """The words after the outcome. A check without a result may not have seen all operations, so it claims nothing."""
    from tautolog_checkers.verdict import Outcome

    if verdict.outcome is Outcome.UNKNOWN:
        return ""
    operations = f"{verdict.operations} operation{'s' * (verdict.operations != 1)}"
    if verdict.model == "kafka":
        return f" (checked {operations} for lost, duplicated and reordered records, and other anomalies)"
    return f" (checked {operations} for linearizability, with the model {verdict.model})"


def _rules(verdict: Verdict, *, verbose: bool) -> str:
    """The rules in a list of verdicts. An anomaly that they allow is always named, because `holds` alone would hide it."""
    allowed = ", ".join(name for name in verdict.anomalies if name not in verdict.forbidden)
    if verbose and verdict.rules:
        return f"; {verdict.rules}"
    return f"; found, but allowed: {allowed}" if allowed else ""


def _print_certificate(of: str, verdict: Verdict) -> None:
    """Print the order of a history that holds, or the reason why there is none."""
    if verdict.certificate:
        printing.line(f"  {of}certificate: {' '.join(map(str, verdict.certificate))}")
    elif verdict.holds:
        printing.line(f"  {of}certificate: none; sends and polls have no single order")


def _print_skipped(result: Checked) -> None:
    if result.skipped:
        printing.line(
            f"  {result.file}: {printing.count(result.skipped, 'malformed event')} skipped; the first: {result.problems[0]}",
            err=True,
        )


def _first_line(verdict: Verdict) -> str:
    from tautolog_checkers.report.text import abridged

    return abridged(verdict.reason.partition("\n")[0])


def _print_table(results: list[Checked], *, certificate: bool, verbose: bool) -> None:
    """Print many verdicts: a table on a terminal, else one line for each."""
    from collections import Counter

    from rich.box import SIMPLE_HEAD
    from rich.table import Column, Table

    from tautolog_checkers.report.text import remarks

    console = printing.console()
    if console.is_terminal:
        table = Table(Column("history", overflow="fold"), box=SIMPLE_HEAD, pad_edge=False)
        for name in ("verdict", "model", "operations", "seconds"):
            table.add_column(name, no_wrap=True, justify="right" if name in {"operations", "seconds"} else "left")
        table.add_column("reason", overflow="fold")
        for result in results:
            verdict = result.verdict
            outcome = printing.styled((str(verdict.outcome), ("green", "yellow", "red")[verdict.outcome]))
            reason = "" if verdict.holds else _first_line(verdict)
            checked_by = verdict.model + _rules(verdict, verbose=verbose)
            row = (result.file, outcome, checked_by, str(verdict.operations))
            table.add_row(*row, f"{verdict.check_seconds:.3f}", reason)
        console.print(table)
    else:
        for result in results:
            verdict = result.verdict
            why = "" if verdict.holds else f": {_first_line(verdict)}"
            checked_by = _rules(verdict, verbose=verbose)
            printing.line(
                f"{result.file}: {verdict.outcome} ({verdict.model}, {printing.count(verdict.operations, 'operation')}{checked_by}){why}"
            )
    counts = Counter(str(result.verdict.outcome) for result in results)
    printing.line(
        f"{len(results)} histories: " + ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))
    )
    for result in results:
        for remark in remarks(result.verdict):
            printing.line(f"  {result.file}: {remark}")
        if certificate:
            _print_certificate(f"{result.file}: ", result.verdict)
        _print_skipped(result)
