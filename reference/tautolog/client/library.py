"""Loads kafka-python for the commands that use it.

Tautolog accepts any version of it, because it is often installed beside an application that has chosen its own. The broker and the
fixtures never import it. A command that needs it calls `require` first, so an old version gives one sentence and no traceback.
"""

from __future__ import annotations

import logging
import re
import warnings
from typing import Final

from tautolog.client.errors import InvalidInput
from tautolog.protocol.records import codecs

LOWEST: Final = "3.0.11"
"""The first version that the commands work with. Older ones cannot add partitions, or hang after a refused record."""


def require() -> None:
    """Import kafka-python without its log and its warnings, because a command prints each error itself. Raises `InvalidInput`."""
    logger = logging.getLogger("kafka")
    logger.handlers, logger.propagate = [logging.NullHandler()], False
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            import kafka
    except ImportError:  # also version 2.0.2 on Python 3.12
        found = "it cannot be imported"
    else:
        if _numbers(kafka.__version__) >= _numbers(LOWEST):
            _provide_lz4()
            return
        found = f"version {kafka.__version__} is installed"
    advice = f"run pip install 'kafka-python>={LOWEST}', or install Tautolog in an environment of its own"
    raise InvalidInput(f"this command needs kafka-python {LOWEST} or newer, but {found}: {advice}")


def _provide_lz4() -> None:
    """Give the library the broker's lz4 if it has none: the package `lz4` has no wheel for Python 3.15.

    It has no hook for a codec, so its two functions are set in each module that has imported them.
    """
    from kafka import codec
    from kafka.record import default_records, legacy_records

    if not codec.has_lz4():
        codec.lz4 = codecs  # `has_lz4` only asks whether this is None
        for module in (codec, default_records, legacy_records):
            module.lz4_encode = lambda data: bytes(codecs.compress(codecs.Codec.lz4, data))
            module.lz4_decode = lambda data: bytes(codecs.decompress(codecs.Codec.lz4, data))


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]
