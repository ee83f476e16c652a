"""Runs the user's lines for the shell: the reset, the load command, the invariants, and those that print results.

A test touches only what is its own. The user's shell may name a real cluster, and a reset that deletes a topic would delete it there.
So a line has the environment of the program, with the address of the test's broker. But it gets the real address of each dependency,
because a fault at a proxy must not strike it, and because the proxies are closed while the reset runs.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from typing import Final

from tautolog.local.programs.faults import Route, variable_of
from tautolog.testing.application.places import lines_of

ADDRESSES: Final = ("KAFKA_BOOTSTRAP_SERVERS", "TAUTOLOG_BOOTSTRAP")
REGISTRY: Final = "SCHEMA_REGISTRY_URL"
LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1", "[::1]"})


class CommandFailed(RuntimeError):  # noqa: N818  # named after what happened
    """A line for the shell has not ended with exit code 0."""


def environment(bootstrap: str, given: Mapping[str, object]) -> dict[str, str]:
    """Return the variables of a program or a line. An inherited one that repeats the shell's cluster gets the test's broker, too."""
    clusters = {os.environ.get(name) for name in ADDRESSES} - {None, ""}
    inherited = {
        name: bootstrap if text in clusters and _may_name_kafka(name, text) else text
        for name, text in os.environ.items()
    }
    return inherited | dict.fromkeys(ADDRESSES, bootstrap) | {name: str(value) for name, value in given.items()}


def _may_name_kafka(name: str, text: str) -> bool:
    """All servers of a laptop share `localhost`, so without a port only the variable's name tells them apart."""
    return text not in LOOPBACK or re.search(r"(?i)kafka|bootstrap|broker", name) is not None


def other_registries(given: Mapping[str, object]) -> list[str]:
    """Return the inherited variables that name a schema registry, and that the test does not replace."""
    named = (name for name in os.environ if re.search(r"(?i)schema.?registry(.?urls?)?$", name))
    return [name for name in named if name not in given and "://" in os.environ[name]]


def other_clusters(given: Mapping[str, object]) -> list[str]:
    """Return the inherited variables that seem to name a Kafka, and that the test does not replace."""
    named = (name for name in os.environ if re.search(r"(?i)bootstrap|kafka.*(broker|server|host|addr|url)", name))
    variables = environment("", given)
    return [name for name in named if name not in given and re.search(r"\w:\d{2,5}(,|$)", variables[name])]


class Shell:
    """The place in which the lines of a test run. `given` and `dependencies` are those of its program."""

    def __init__(
        self,
        bootstrap: str,
        given: Mapping[str, object],
        dependencies: Mapping[str, Route],
        folder: Path | None = None,
    ) -> None:
        self._folder = folder
        self._addresses = {"bootstrap": bootstrap}
        variables = {}
        if REGISTRY in given:
            self._addresses["schema_registry"] = variables["TAUTOLOG_SCHEMA_REGISTRY"] = str(given[REGISTRY])
        for name, (host, port, *_) in dependencies.items():
            address = self._addresses[name] = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
            prefix = variable_of(name)
            variables |= {f"{prefix}_ADDRESS": address, f"{prefix}_HOST": host, f"{prefix}_PORT": str(port)}
        self._environment = {name: self._filled(text) for name, text in environment(bootstrap, given).items()}
        self._environment |= variables

    def _filled(self, text: str) -> str:
        """`${db}` is a variable of the shell, and stays."""
        return re.sub(r"(?<!\$)\{([\w-]+)\}", lambda found: self._addresses.get(found[1], found[0]), text)

    def run(self, line: str, name: str, timeout_s: float) -> list[bytes]:
        """Run a line, and return the lines of its output. `name` is its option, for `CommandFailed`."""
        exit_code, output, errors = self.outcome(line, name, timeout_s)
        if exit_code:
            said = " / ".join(text.strip() for text in errors.decode(errors="replace").strip().splitlines()[-3:])
            raise CommandFailed(f"{name} ends with exit code {exit_code}: {said or 'it prints no error'}")
        return lines_of(BytesIO(output))

    def outcome(self, line: str, name: str, timeout_s: float) -> tuple[int, bytes, bytes]:
        """Run a line, and return its exit code, its output and its errors. Only a timeout raises `CommandFailed`."""
        with subprocess.Popen(  # noqa: S602  # the user's own line
            self._filled(line),
            shell=True,
            cwd=self._folder,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        ) as process:
            try:
                output, errors = process.communicate(timeout=timeout_s)
            except BaseException as error:
                with suppress(ProcessLookupError):  # the children of the shell would stay, and might hold a lock
                    os.killpg(process.pid, signal.SIGKILL)
                if isinstance(error, subprocess.TimeoutExpired):
                    raise CommandFailed(f"{name} did not end in {timeout_s:g} s") from None
                raise
        return process.returncode, output, errors
