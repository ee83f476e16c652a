"""The errors of this package. Each has one sentence for the user, which names the cause and, where there is one, the solution."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

Warn = Callable[[str], None]
"""Is told of a problem that does not end the call."""

LOG_WARNING: Final[Warn] = logging.getLogger("tautolog.client").warning
"""Writes a warning to the log, for a caller that has no other place for warnings."""


class ClientError(Exception):
    """The base of the errors."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message


class InvalidInput(ClientError):  # noqa: N818  # it says what happened
    """An argument, a config or a file is wrong. The same call will fail again."""


class Failed(ClientError):  # noqa: N818  # it says what happened
    """The cluster refused a request or did not answer."""


class RefusedConfig(Failed):
    """The cluster does not accept a topic with these configs, but may accept it with others."""


class RefusedCertificate(Failed):
    """A broker is running, but the client does not accept its certificate."""


class Unconfirmed(Failed):
    """The cluster may have carried out a request, but has not confirmed that."""
