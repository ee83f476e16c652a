"""Opens files as people save them. The broker, the checkers and the model checker all use it, so it imports none of them."""

from tautolog_files.documents import MAX_DEPTH, parse_json, parse_toml, read_json, read_toml
from tautolog_files.errors import UnreadableError
from tautolog_files.paths import Source, expand, name_of, suffix_of
from tautolog_files.text import MAX_FILE, MAX_LINE, MAX_UNPACKED, blocks, byte_lines, lines, read_text

__all__ = [
    "MAX_DEPTH",
    "MAX_FILE",
    "MAX_LINE",
    "MAX_UNPACKED",
    "Source",
    "UnreadableError",
    "blocks",
    "byte_lines",
    "expand",
    "lines",
    "name_of",
    "parse_json",
    "parse_toml",
    "read_json",
    "read_text",
    "read_toml",
    "suffix_of",
]
