"""Recognizes a protocol by the first bytes of the client."""

from __future__ import annotations

import re
from typing import Final

from tautolog.local.programs.protocols.http import HttpParser
from tautolog.local.programs.protocols.parser import Parser
from tautolog.local.programs.protocols.postgresql import ENCRYPTION_REQUESTS, PostgresqlParser
from tautolog.local.programs.protocols.redis import RedisParser

_BEGINNINGS: Final = {
    rb"[A-Z]+ \S+ HTTP/1\.[01]\r\n": HttpParser,
    rb"\*\d+\r\n\$\d+\r\n[A-Za-z]": RedisParser,
    rb"(?s)\0\0..\0\x03\0.[a-zA-Z_]+\0": PostgresqlParser,  # the size, version 3, and the name of a parameter
}


def parser_for(data: bytes) -> Parser | None:
    """Return the parser for a connection, or None if its next request decides: a server of PostgreSQL may decline TLS."""
    if data in ENCRYPTION_REQUESTS:
        return None
    return next((parser for beginning, parser in _BEGINNINGS.items() if re.match(beginning, data)), Parser)()
