"""The digest of a run, which tells whether a replay is the saved run. It covers the history and the brokers' disks.

It does not cover messages for people, so that one can add or reword a log message without changing any digest.
"""

from __future__ import annotations

import re
from hashlib import sha256
from typing import Final

_INDEX: Final = re.compile(rb'^\{"index":\d+,', re.MULTILINE)
_LOG_MESSAGE: Final = re.compile(rb'^"time":\d+,"process":"[^"]*","type":"info","f":"report",.*\n', re.MULTILINE)
_EXPLANATION: Final = re.compile(rb'("type":"info","f":"(?:failed|health|quiet|trouble)"),.*')
"""These events count with their time and their process, but their values are sentences."""


def digest_of(history: bytes, disks: str) -> str:
    """The digest of a run. `disks` has the digests of the brokers' disks."""
    events = _LOG_MESSAGE.sub(b"", _INDEX.sub(b"", history))
    return sha256(_EXPLANATION.sub(rb"\1", events) + disks.encode()).hexdigest()[:32]


def old_digest_of(history: bytes, disks: str) -> str:
    """The digest that releases up to 0.7 have saved for the same run. It covers all messages except tracebacks."""
    lines = (line for line in history.splitlines(keepends=True) if b"Traceback (most recent call last)" not in line)
    return sha256(b"".join(lines) + disks.encode()).hexdigest()[:32]
