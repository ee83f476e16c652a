"""Loads kafka-python for the commands that use it.

Tautolog accepts any version of it, because it is often installed beside an application that has chosen its own. The broker and the
fixtures never import it. A command that needs it calls `require` first, so an old version gives one sentence and no traceback.
"""

from __future__ import annotations

import logging
import re
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.util import find_spec
from types import SimpleNamespace
from typing import Any, Final

from tautolog.client.errors import InvalidInput
from tautolog.protocol.records import codecs

LOWEST: Final = "3.0.11"
"""The first version that the commands work with. Older ones cannot add partitions, or hang after a refused record."""


def require() -> None:
    """Import kafka-python without its log and its warnings, because a command prints each error itself. Raises `InvalidInput`."""
    logger = logging.getLogger("kafka")
    logger.handlers, logger.propagate = [logging.NullHandler()], False
    try:
        with warnings.catch_warnings(), _with_lz4():
            warnings.simplefilter("ignore")
            import kafka
    except ImportError:  # also version 2.0.2 on Python 3.12
        found = "it cannot be imported"
    else:
        if _numbers(kafka.__version__) >= _numbers(LOWEST):
            return
        found = f"version {kafka.__version__} is installed"
    advice = f"run pip install 'kafka-python>={LOWEST}', or install Tautolog in an environment of its own"
    raise InvalidInput(f"this command needs kafka-python {LOWEST} or newer, but {found}: {advice}")


@contextmanager
def _with_lz4() -> Iterator[None]:
    """Let the block import `lz4.frame`. The package has no wheel for Python 3.15, and then the broker's codec stands in for it.

    kafka-python looks for it once, when it is imported, and has no public way to get a codec. Afterwards no code finds the stand-in.
    """
    if "kafka" in sys.modules or find_spec("lz4") is not None:
        yield
        return
    frame = SimpleNamespace(
        compress=lambda data, **_: bytes(codecs.compress(codecs.Codec.lz4, data)),
        decompress=lambda data: bytes(codecs.decompress(codecs.Codec.lz4, data)),
    )
    modules: dict[str, Any] = {"lz4": SimpleNamespace(frame=frame), "lz4.frame": frame}
    sys.modules.update(modules)
    try:
        yield
    finally:
        for name in modules:
            del sys.modules[name]


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]
