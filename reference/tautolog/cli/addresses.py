"""Reads the addresses in the options of commands that listen, or that ask a port for metrics."""

from __future__ import annotations

from tautolog.cli.errors import Usage
from tautolog.common.values import plain_address
from tautolog.core.runtime.node import Address
from tautolog.net.addresses import read_address
from tautolog.net.refused import Refused


def parse_address(option: str, text: str) -> Address:
    """Read `HOST:PORT`.

    >>> parse_address("--listen", "127.0.0.1:0")
    ('127.0.0.1', 0)
    >>> parse_address("--listen", "[::1]:9092")
    ('::1', 9092)
    """
    try:
        return read_address(option, plain_address(text))
    except Refused as refusal:
        raise Usage(str(refusal)) from None
