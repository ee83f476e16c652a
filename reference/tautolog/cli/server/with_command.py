"""`tautolog serve -- COMMAND`: a broker that lives as long as a command.

The broker is a fork that runs `serve --child` in its own session. So Ctrl-C reaches only the command, which still has its broker while it
shuts down. The standard input and output belong to the command.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import click

from tautolog.cli import errors, printing
from tautolog.cli.server.child import Parent
from tautolog.local.process import Fork
from tautolog.local.watchdog import Watchdog
from tautolog.testing.application import shell

CANNOT_RUN, NOT_FOUND = 126, 127
"""The exit codes of a shell."""
_OF_KEYBOARD: Final = frozenset({signal.SIGINT, signal.SIGQUIT})
_AWAITED: Final = _OF_KEYBOARD | {signal.SIGTERM, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGCHLD}


def run(options: Sequence[str], command: Sequence[str], *, child: bool) -> int:
    """Return the exit code of the command, or that of a broker that does not start. `options` are those of `serve`."""
    if "/" not in command[0] and shutil.which(command[0]) is None:
        advice = "; to run a shell command line, write -- sh -c 'LINE'" if re.search(r"[\s=]", command[0]) else ""
        printing.problem(f"{command[0]}: command not found{advice}")
        return NOT_FOUND
    parent = Parent() if child else None
    signal.signal(signal.SIGCHLD, lambda *_: None)  # macOS discards this signal unless it has a handler
    broker = Fork(partial(_serve, options), signal.SIGTERM)
    try:
        line = broker.output.readline()
        if not line:
            return _as_in_a_shell(broker.wait()) or errors.BUG
        if child:
            printing.line(line.rstrip())
        code, is_interrupted = _run_command(*_with_addresses(command, json.loads(line)), broker, parent)
    finally:
        broker.end()
    if is_interrupted:  # after any ordinary exit, bash takes Ctrl-C for handled, and continues its script
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
        signal.raise_signal(signal.SIGINT)
    return code


def _serve(options: Sequence[str]) -> None:
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)  # or `--child` would stop at the end of the command's input
    # Only the line with the addresses is read from the pipe, so `--audit-log /dev/stdout` would fill it and block the broker.
    sys.stdout = os.fdopen(os.dup(1), "w", encoding="utf-8")
    os.dup2(2, 1)
    sys.argv = ["tautolog", "serve", "--child", "--log-level=warning", *options]
    errors.run(click.get_current_context().find_root().command)


def _with_addresses(command: Sequence[str], addresses: Mapping[str, Any]) -> tuple[list[str], dict[str, str]]:
    """Return the words and the environment of the command, with the placeholders and variables of `tautolog test`."""
    bootstrap, registry = addresses["bootstrap"], addresses["schema_registry"]

    def address(placeholder: re.Match[str]) -> str:
        if addresses[placeholder[1]] is None:
            raise errors.Usage(f"{placeholder[0]} needs --registry 127.0.0.1:0")
        return str(addresses[placeholder[1]])

    words = [re.sub(r"(?<!\$)\{(bootstrap|schema_registry)\}", address, word) for word in command]
    given = dict.fromkeys((shell.REGISTRY, "TAUTOLOG_SCHEMA_REGISTRY"), registry) if registry else {}
    inherited = dict.fromkeys(shell.other_clusters(given), ("Kafka", "bootstrap"))
    inherited |= dict.fromkeys(shell.other_registries(given), ("schema registry", "schema_registry"))
    for name, (server, key) in inherited.items():
        own = addresses[key] or ""
        if f"{name}={own}" not in words and not _endpoints(os.environ[name]) <= _endpoints(own):
            advice = f"{'' if own else '--registry 127.0.0.1:0 '}-- env {name}={{{key}}} COMMAND"
            printing.problem(f"{name} names another {server}, which the command may use; to replace it, write {advice}")
    return words, shell.environment(bootstrap, given)


def _endpoints(addresses: str) -> set[tuple[str, str]]:
    """Return the hosts and ports of a list of addresses or URLs, with one name for this machine."""
    parts = (address.rpartition("://")[2].strip(" /").rpartition(":") for address in addresses.split(","))
    return {("localhost" if host in shell.LOOPBACK else host, port) for host, _, port in parts}


def _run_command(
    words: list[str], environment: dict[str, str], broker: Fork, parent: Parent | None
) -> tuple[int, bool]:
    """Pass signals on until the command ends. They stay blocked afterwards, so that none interrupts the cleanup.

    Return the exit code, and whether Ctrl-C has killed the command.

    With a terminal, the command stays in this process group, because only that group may read the keyboard. Otherwise it gets
    its own, so that a signal also reaches the processes that a script has started.
    """
    has_terminal = _has_terminal()
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED)

    def prepare_child() -> None:
        watchdog.register_child()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    try:
        with Watchdog(signal.SIGTERM) as watchdog:
            process = subprocess.Popen(  # noqa: S603  # the user's own command
                words,
                env=environment,
                close_fds=False,  # such as those of make's jobserver; the files that Python opens are not inherited
                process_group=None if has_terminal else 0,
                preexec_fn=prepare_child,  # noqa: PLW1509  # there is no thread yet
            )
    except OSError as error:
        printing.problem(f"{words[0]} cannot be run: {error.strerror}")
        return NOT_FOUND if isinstance(error, FileNotFoundError) else CANNOT_RUN, False
    if parent is not None:
        parent.follow()
    pressed = False
    while process.poll() is None:
        number, from_keyboard = _next_signal()
        pressed |= has_terminal and from_keyboard
        if number != signal.SIGCHLD and not (has_terminal and from_keyboard):  # a second Ctrl-C aborts many teardowns
            with suppress(ProcessLookupError, PermissionError):
                (os.kill if has_terminal else os.killpg)(process.pid, number)
        if broker.code is None and broker.ended():
            printing.problem(
                f"the broker exited before the command finished (exit code {_as_in_a_shell(broker.wait())})"
            )
    watchdog.cancel()
    pressed |= has_terminal and signal.SIGINT in signal.sigpending()
    return _as_in_a_shell(process.wait()), pressed and process.returncode == -signal.SIGINT


def _next_signal() -> tuple[int, bool]:
    """Wait for a signal. Also return whether a terminal may have sent it, which sends it to the command, too."""
    if hasattr(signal, "sigwaitinfo"):
        received = signal.sigwaitinfo(_AWAITED)
        return received.si_signo, received.si_signo in _OF_KEYBOARD and received.si_code > 0  # from the kernel
    number = signal.sigwait(_AWAITED)  # macOS does not tell the sender
    return number, number in _OF_KEYBOARD


def _has_terminal() -> bool:
    try:
        os.close(os.open(os.ctermid(), os.O_RDONLY))
    except OSError:
        return False
    return True


def _as_in_a_shell(code: int) -> int:
    return 128 - code if code < 0 else code
