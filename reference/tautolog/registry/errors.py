"""The errors of the registry, with Confluent's codes."""

from __future__ import annotations

from enum import IntEnum


class Code(IntEnum):
    """The first three digits are the status of HTTP."""

    BAD_REQUEST = 400
    FORBIDDEN = 403
    INCOMPATIBLE = 409
    NO_SUBJECT = 40401
    NO_VERSION = 40402
    NO_SCHEMA = 40403
    SUBJECT_DELETED = 40404
    SUBJECT_NOT_DELETED = 40405
    VERSION_DELETED = 40406
    VERSION_NOT_DELETED = 40407
    NO_COMPATIBILITY = 40408
    INVALID_SCHEMA = 42201
    INVALID_VERSION = 42202
    INVALID_COMPATIBILITY = 42203
    NOT_PERMITTED = 42205
    REFERENCED = 42206
    INVALID_SUBJECT = 42208
    NOT_STORED = 50001


class Refused(ValueError):  # noqa: N818  # named after what happened
    """The registry has changed nothing. The message says why."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code


class CannotCheck(Exception):  # noqa: N818  # named after what happened
    """It is unknown whether two schemas are compatible. The message names what the registry cannot check."""


def unsupported(what: str, code: Code = Code.NOT_PERMITTED) -> Refused:
    """The refusal of a thing that a real registry does. Clients would take 404 for "there is none", and would retry after 5xx."""
    return Refused(code, f"Tautolog's schema registry for development and tests does not support {what}")
