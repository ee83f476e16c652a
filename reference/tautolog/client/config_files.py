"""Reads files with configs, for brokers and for clients: Java's properties, or TOML."""

from __future__ import annotations

import re
from pathlib import Path

from tautolog.client.errors import InvalidInput

_CONTINUED = re.compile(r"(\\\\|(?:\A|\n)[ \t]*[#!].*)|\\\n[ \t]*")
"""The end of a continued line. The group has the text that cannot continue a line: an escaped backslash, or a comment."""
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)")


def read_settings(path: Path | None, option: str = "--config") -> dict[str, str]:
    """Read the configs of a file: TOML if its name ends in `.toml`, else the format of Kafka's server.properties."""
    if path is None:
        return {}
    where = f"{option} {path}"
    try:
        text = path.read_text("utf-8")
    except OSError as error:
        raise InvalidInput(f"{where}: {error.strerror}") from None
    except UnicodeDecodeError:
        raise InvalidInput(f"{where}: not a text file") from None
    return read_toml(where, text) if path.suffix == ".toml" else read_properties(where, text)


def read_properties(where: str, text: str) -> dict[str, str]:
    r"""Read lines `NAME=VALUE` or `NAME: VALUE`. `#` and `!` begin a comment, `\` at the end continues the line.

    >>> read_properties("f", "# mine\nnum.partitions=3\nlog.dirs: /a\n")
    {'num.partitions': '3', 'log.dirs': '/a'}
    """
    settings = {}
    for number, line in enumerate(_CONTINUED.sub(r"\1", text).splitlines(), 1):
        entry = line.strip()
        if not entry or entry[0] in "#!":
            continue
        cut = min((at for at in (entry.find("="), entry.find(":")) if at > 0), default=0)
        if not cut:
            raise InvalidInput(f"{where}, line {number}: expected NAME=VALUE")  # the line may have a password
        value = _ESCAPE.sub(_unescape, entry[cut + 1 :].strip())
        # Java writes some characters as two escapes
        settings[entry[:cut].strip()] = value.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")
    return settings


def _unescape(found: re.Match[str]) -> str:
    code = found[1]
    return chr(int(code[1:], 16)) if len(code) > 1 else {"n": "\n", "r": "\r", "t": "\t", "f": "\f"}.get(code, code)


def read_toml(where: str, text: str) -> dict[str, str]:
    """Read TOML. Names of tables are joined with dots: `[log] dirs = "/a"` sets `log.dirs`."""
    import tomllib

    try:
        tables = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise InvalidInput(f"{where}: {error}") from None
    settings: dict[str, str] = {}

    def flatten(prefix: str, value: object) -> None:
        if isinstance(value, dict):
            for name, inner in value.items():
                flatten(f"{prefix}.{name}" if prefix else name, inner)
        elif isinstance(value, bool):
            settings[prefix] = str(value).lower()
        elif isinstance(value, list):
            settings[prefix] = ",".join(map(str, value))
        else:
            settings[prefix] = str(value)

    flatten("", tables)
    return settings
