"""Opens files as people save them. The broker, the checkers and the model checker all use it, so it imports none of them.

This package is outside of the broker, because the checkers and the model checker read files, too, and must not import the broker.
"""

from tautolog_files.decoding import utf8_pieces
from tautolog_files.documents import MAX_DEPTH, json_objects, parse_json, parse_toml, read_json, read_toml
from tautolog_files.errors import UnreadableError
from tautolog_files.paths import PACKED_SUFFIXES, Source, expand, name_of, suffix_of
from tautolog_files.text import (
    MAX_FILE,
    MAX_LINE,
    MAX_LONG_LINE,
    MAX_UNPACKED,
    blocks,
    blocks_of,
    byte_lines,
    lines,
    read_text,
)

__all__ = [
    "MAX_DEPTH",
    "MAX_FILE",
    "MAX_LINE",
    "MAX_LONG_LINE",
    "MAX_UNPACKED",
    "PACKED_SUFFIXES",
    "Source",
    "UnreadableError",
    "blocks",
    "blocks_of",
    "byte_lines",
    "expand",
    "json_objects",
    "lines",
    "name_of",
    "parse_json",
    "parse_toml",
    "read_json",
    "read_text",
    "read_toml",
    "suffix_of",
    "utf8_pieces",
]
