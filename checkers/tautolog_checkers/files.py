"""Checks one file: reads it, checks it, and gives the result for the `--json` document. Also runs in worker processes."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import attrs

from tautolog_checkers.checker import CheckError, check_history
from tautolog_checkers.gc_pause import gc_paused
from tautolog_checkers.history.events import History
from tautolog_checkers.history.formats import READERS, read_history
from tautolog_checkers.history.loading import MAGIC
from tautolog_checkers.history.packed import log_blocks
from tautolog_checkers.kafka.rules import RulesError
from tautolog_checkers.linearizability.limits import Budget, LimitReached
from tautolog_checkers.linearizability.log_stream import NAME, NeedsAllError, check_blocks
from tautolog_checkers.verdict import Outcome, Verdict
from tautolog_files import expand

DRAWN = 40_000
"""If a picture is requested, histories with at most this many events get a certificate, too."""


@attrs.frozen(kw_only=True)
class Options:
    """The options of the command line; see `tautolog check --help`."""

    model: str | None = None
    format: str | None = None
    rules: str | None = None
    ww_deps: bool = False
    initial: str | None = None
    limit_seconds: float | None = None
    limit_mb: float | None = None
    lenient: bool = False
    certificate: bool = False
    ignore_times: bool = False


@attrs.frozen(kw_only=True)
class Checked:
    """The result for one file."""

    file: str
    verdict: Verdict
    load_seconds: float
    skipped: int = 0
    problems: tuple[str, ...] = ()

    def as_json(self) -> dict[str, Any]:
        """The entry of the file in the `--json` document."""
        told = {"load_seconds": round(self.load_seconds, 6), "skipped": self.skipped}
        return {"file": self.file, **self.verdict.as_json(), **told}


def check_file(path: str | Path, options: Options) -> Checked:
    """Read and check one file.

    Raises:
        HistoryError: the file is malformed.
        CheckError: there is no such model, format or rules.
        OSError: the file cannot be read.

    """
    return check_loaded(path, options, keep=False)[0]


def check_loaded(path: str | Path, options: Options, *, keep: bool = True) -> tuple[Checked, History]:
    """Like `check_file`, but also return the history if `keep` is set."""
    with gc_paused():  # one garbage collection of the whole history can take more than 0.1 s
        return _check_loaded(path, options, keep=keep)


def _check_loaded(path: str | Path, options: Options, *, keep: bool) -> tuple[Checked, History]:
    began = time.perf_counter()
    if options.format is not None and options.format not in READERS:
        raise CheckError(f"there is no format {options.format!r}; choose from {', '.join(READERS)}")
    budget = Budget(options.limit_seconds, options.limit_mb)
    look = budget.check if budget.bounded else None
    loaded: float | None = None
    history = History([])
    try:
        with budget.enforced():
            streamed = None if keep else _streamed(path, options, look)
            if streamed is not None:
                return streamed, history
            room = budget.check_room if budget.bounded else None
            history = read_history(path, format=options.format, lenient=options.lenient, look=look, room=room)
            loaded = time.perf_counter()
            verdict = check_history(
                history,
                options.rules,
                model=options.model,
                ww_edges=options.ww_deps,
                initial=options.initial,
                budget=budget if budget.bounded else None,
                certificate=options.certificate or (keep and len(history) <= DRAWN),
                ignore_times=options.ignore_times,
            )
    except (LimitReached, MemoryError) as reached:
        verdict = Verdict(outcome=Outcome.UNKNOWN, reason=str(reached) or "out of memory")
    except RecursionError:
        raise CheckError("a value is nested too deeply to be checked") from None
    except RulesError as error:
        raise CheckError(str(error)) from error
    loaded = time.perf_counter() if loaded is None else loaded
    problems = history.problems
    checked = Checked(
        file=str(path),
        verdict=verdict,
        load_seconds=loaded - began + verdict.prepare_seconds,
        skipped=problems.count,
        problems=tuple(problems.first),
    )
    return checked, history


def _streamed(path: str | Path, options: Options, look: Callable[[], None] | None) -> Checked | None:
    """Check a packed file of log operations while it is read.

    Returns None for any other file, or if all events are needed.
    """
    if (
        options.model not in {None, "log"}
        or options.format not in {None, "packed"}
        or options.initial
        or options.certificate
        or options.rules
        or options.ww_deps
        or not expand(path).is_file()  # a pipe can be read only once
    ):
        return None
    with expand(path).open("rb") as file:
        if file.read(len(MAGIC)) != MAGIC:
            return None
        file.seek(0)
        found = log_blocks(file, ignore_times=options.ignore_times)
        if found is None:
            return None
        began = time.perf_counter()
        try:
            broken, count, partitions = check_blocks(found, look)
        except LimitReached as reached:
            return _as_checked(path, Verdict(outcome=Outcome.UNKNOWN, reason=str(reached), model="log", algorithm=NAME))
        except (NeedsAllError, ValueError):
            return None
        if broken is not None:
            return None  # the witness needs the operations
        if not partitions:
            return None  # no operation has returned
        held = dict.fromkeys(sorted(partitions), Outcome.HOLDS)
        took = time.perf_counter() - began
        return _as_checked(
            path,
            Verdict(
                outcome=Outcome.HOLDS,
                reason="every operation took effect between its call and its return",
                model="log",
                algorithm=NAME,
                partitions=held if list(held) != [-1] else {},
                operations=count,
                check_seconds=took,
            ),
        )


def _as_checked(path: str | Path, verdict: Verdict) -> Checked:
    return Checked(file=str(path), verdict=verdict, load_seconds=0.0)
