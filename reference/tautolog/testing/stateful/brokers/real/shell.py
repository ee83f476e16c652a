"""Shell lines that stop, start, pause and resume a broker."""

from __future__ import annotations

import os
import signal
import subprocess
import tempfile
import warnings
from contextlib import suppress
from typing import Final

import attrs

from tautolog.testing.application.passwords import Passwords
from tautolog.testing.stateful.brokers.unusable import UnusableKafkaError

NODE_ID: Final = "{id}"
TIMEOUT_SECONDS: Final = 300
PATIENCE_SECONDS: Final = 15
"""After this time, a warning says which line the test is waiting for."""
_QUOTED_CHARACTERS: Final = 500


@attrs.frozen
class ShellLine:
    """A function for `ExternalKafka`. It runs `line` with the node id in place of `{id}`, and raises `UnusableKafkaError` if that fails."""

    line: str = attrs.field(repr=False)
    _running_lines: set[int] = attrs.field(factory=set, init=False, eq=False, repr=False)

    def without_secrets(self, text: str) -> str:
        """A text with stars in place of the passwords of the line and of its environment."""
        return Passwords([self.line], os.environ).hide(text)

    def kill(self) -> None:
        """End the calls that are running, with their child processes."""
        for group in list(self._running_lines):
            with suppress(ProcessLookupError):
                os.killpg(group, signal.SIGKILL)

    def __call__(self, node_id: int) -> None:
        """Run the line for one broker."""
        line = self.line.replace(NODE_ID, str(node_id))
        hide = ShellLine(line).without_secrets  # a password may contain the node id
        shown = hide(line)
        # A broker in the background would keep a pipe open. In a session of its own, it also survives Ctrl-C.
        with (
            tempfile.TemporaryFile() as output,
            subprocess.Popen(  # noqa: S602  # the user's own line
                line, shell=True, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            ) as shell,
        ):
            self._running_lines.add(shell.pid)
            try:
                with suppress(subprocess.TimeoutExpired):
                    shell.wait(PATIENCE_SECONDS)
                if shell.returncode is None:
                    advice = "a broker must run in the background, and a second Ctrl-C ends the line"
                    warnings.warn(f"`{shown}` is still running; {advice}", stacklevel=1)
                code = shell.wait(TIMEOUT_SECONDS - PATIENCE_SECONDS)
            except subprocess.TimeoutExpired:
                os.killpg(shell.pid, signal.SIGKILL)
                problem = f"has not ended within {TIMEOUT_SECONDS} s; a broker must run in the background"
                raise UnusableKafkaError(f"`{shown}` {problem}") from None
            finally:
                self._running_lines.remove(shell.pid)
            if code:
                output.seek(0)
                said = " ".join(hide(output.read().decode(errors="replace")).split())[-_QUOTED_CHARACTERS:]
                raise UnusableKafkaError(f"`{shown}` has ended with exit code {code}" + f": {said}" * bool(said))
