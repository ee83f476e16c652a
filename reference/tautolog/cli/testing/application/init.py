"""`tautolog test --init`: runs a program without faults, and writes the file from which `tautolog test` runs."""

from __future__ import annotations

import os
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from tautolog.cli import printing
from tautolog.cli.errors import DONE, UNKNOWN, Usage
from tautolog.cli.testing.application.editing import edited
from tautolog.cli.testing.application.option_file import DEFAULT_FILE
from tautolog.testing.application.passwords import VARIABLE, Passwords
from tautolog.testing.application.servers import IN_TOML
from tautolog.testing.application.setup.proposals import (
    Proposal,
    after_restart,
    dependencies_for,
    described,
    proposals,
    without_results,
)
from tautolog.testing.application.setup.sampling import Sample
from tautolog.testing.application.setup.service import Service
from tautolog.testing.application.setup.survey import Survey, Surveyor
from tautolog_files import expand, read_text

PAUSE_S: Final = 5
"""The time in which a user at a terminal can act on the warning before the first start."""
TITLE: Final = (
    "# The options of `tautolog test`. To answer a question, which begins with #:, remove the # before its example.\n"
)
ONE_SEED: Final = Proposal(
    "One seed has each kind of fault, and finds most bugs. In CI, take three or more, for other orders and delays.",
    {"seeds": 1},
)
WARNING: Final = (
    "The program gets the address of a new broker in KAFKA_BOOTSTRAP_SERVERS and in the place of {bootstrap}. A program with a fixed "
    "address would reach your real servers: its Kafka, its database, and all else that its settings name."
)


def init(
    path: Path,
    service: Service,
    sample: Sample,
    given: Mapping[str, Any],
    typed: Mapping[str, Any],
    passwords: Passwords,
) -> int:
    """Survey the program, and write the file. `given` has all options by their keys, and `typed` those that the file lacks."""

    def say(text: str) -> None:
        printing.lines(passwords.hide(text), err=True)

    text = read_text(path) if expand(path).exists() else TITLE
    _warn(say, is_first=text is TITLE)
    stored, variables = _without_passwords(typed)
    settled = [Proposal("", stored)]
    if text is TITLE and typed.keys().isdisjoint({"seed", "seeds"}):
        settled.append(ONE_SEED)
    text = edited(text, settled, keeps_questions=True)
    _write(path, text)  # now, so that neither a failure nor Ctrl-C loses what the user has typed
    survey, folder = Survey(service, sample), Path(tempfile.mkdtemp(prefix="tautolog-"))
    try:
        with printing.status() as show:
            Surveyor(survey, folder, say, show).run()
    finally:
        if not survey.trouble:
            shutil.rmtree(folder, ignore_errors=True)
    found = proposals(survey, given)
    text = edited(read_text(path), found, keeps_questions=bool(survey.trouble))
    _write(path, text)
    printing.lines(passwords.hide("\n".join([*_findings(survey), "", *_next_steps(path, survey, found)])))
    if variables:
        printing.line(
            f"{path} has no value for {' and '.join(variables)}: export it in your shell before the next run."
        )
    if passwords.hide(text) != text:
        printing.problem(
            f"{path} seems to have a password: before you commit it, move that into a variable of your shell"
        )
    return UNKNOWN if survey.trouble else DONE


def _without_passwords(typed: Mapping[str, Any]) -> tuple[dict[str, Any], list[str]]:
    """Return the options with `$NAME` for each variable that has a password, and these names.

    The file is meant to be committed.

    >>> _without_passwords({"env": {"DB": "mysql://shop:s3cret@db", "MODE": "fast"}, "login": "shop:hunter2"})
    ({'env': {'DB': '$DB', 'MODE': 'fast'}, 'login': 'shop:$KAFKA_PASSWORD'}, ['DB', 'KAFKA_PASSWORD'])
    """
    stored, env = dict(typed), typed.get("env", {})
    names = [name for name, text in env.items() if Passwords([]).hide(f"{name}={text}") != f"{name}={text}"]
    if names:
        stored["env"] = env | {name: f"${name}" for name in names}
    user, _, password = typed.get("login", "").partition(":")
    if password and not re.fullmatch(VARIABLE, password):
        same = [name for name in names if env[name] == password and re.fullmatch(VARIABLE, f"${name}")]
        name = same[0] if same else "KAFKA_PASSWORD"
        stored["login"] = f"{user}:${name}"
        if name not in names:
            names.append(name)
    return stored, names


def _warn(say: Callable[[str], None], *, is_first: bool) -> None:
    say(WARNING)
    if is_first and sys.stdin.isatty() and sys.stderr.isatty():
        say(f"It starts in {PAUSE_S} s, unless you press Ctrl-C.")
        time.sleep(PAUSE_S)


def _write(path: Path, text: str) -> None:
    """A full disk must not destroy the user's lines, so a new file replaces the old one."""
    target = expand(path).resolve()
    new = target.with_name(f".{target.name}.{os.getpid()}")
    try:
        new.write_text(text, encoding="utf-8")
        if target.exists():
            shutil.copymode(target, new)
        new.replace(target)
    except (OSError, UnicodeError) as error:
        raise Usage(f"{path} cannot be written: {getattr(error, 'strerror', 'an option is not valid UTF-8')}") from None
    finally:
        new.unlink(missing_ok=True)


def _findings(survey: Survey) -> list[str]:
    if survey.trouble:
        return [f"unknown: {survey.trouble}", *survey.notices, f"All its output is in {survey.log}."]
    outputs = survey.runs[0].outputs if survey.runs else []
    found = [
        f"The program has started in {survey.start_s:.1f} s.",
        *[f"It reads {', '.join(survey.reads)}."] * bool(survey.reads),
        *[after_restart(survey)] * survey.never_commits,
        *["It exits when it is idle, and the test restarts it each time."] * survey.exits_when_idle,
        *[f"It listens at port {', '.join(map(str, survey.ports))}."] * bool(survey.ports),
        *[f"It connects to {', '.join(survey.servers)}."] * bool(survey.servers),
        *(
            f"To inject faults at {server.address}, {server.advice(IN_TOML)}."
            for server in dependencies_for(survey, survey.servers)
            if server.edit
        ),
        *map(described, outputs[:10]),
        *survey.notices,
    ]
    if survey.runs and not survey.has_results:
        found += [without_results(survey), *survey.evidence]
    elif survey.never_commits:
        found += survey.reasons
    return found


def _next_steps(path: Path, survey: Survey, found: Sequence[Proposal]) -> list[str]:
    command = "tautolog test" + f" --config {path}" * (path != DEFAULT_FILE)
    needed = " and ".join(dict.fromkeys(proposal.needed for proposal in found if proposal.needed))
    if needed:
        return [f"Fill in {needed} in {path}. Then run:  {command} --init"]
    if survey.trouble or not survey.has_results:
        return [f"Change the program's settings or {path}. Then run:  {command} --init"]
    questions = dict.fromkeys(key for proposal in found if proposal.is_question for key in proposal.options)
    advice = [f"Answer the questions in {path} that apply: {', '.join(questions)}."] * bool(questions)
    return [*advice, f"Run the test:  {command}"]
