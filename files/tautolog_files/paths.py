"""Paths as people type them."""

from __future__ import annotations

import os
from pathlib import Path
from typing import IO, TypeAlias

Source: TypeAlias = str | os.PathLike[str] | IO[bytes]
"""A path, or a binary stream such as standard input. A stream is never closed or rewound."""

PACKED_SUFFIXES = (".gz", ".gzip", ".bz2", ".xz", ".zst", ".zstd")
"""The usual suffixes of the compressions that can be read."""


def expand(path: str | os.PathLike[str]) -> Path:
    """Replace a leading `~` or `~user`, which no shell does in a file or in `--option=~/x`."""
    return Path(os.path.expanduser(path))  # noqa: PTH111  # Path.expanduser raises for a name such as "~draft"


def suffix_of(path: str | os.PathLike[str]) -> str:
    """Return the suffix that tells the format: in lower case, and without that of a compression.

    >>> suffix_of("NODE.TOML"), suffix_of("a.Edn.GZ"), suffix_of("a.gz")
    ('.toml', '.edn', '')
    """
    name = Path(Path(path).name.lower())
    return Path(name.stem).suffix if name.suffix in PACKED_SUFFIXES else name.suffix


def name_of(source: Source) -> str:
    """Return what a message calls the source."""
    if isinstance(source, str | os.PathLike):
        return os.fspath(source)
    name = getattr(source, "name", None)
    return name if isinstance(name, str) and name != "<stdin>" else "the input"
