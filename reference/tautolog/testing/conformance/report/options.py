"""Words a message of the library for the users of `tautolog test-broker`."""

from __future__ import annotations

import re
from typing import Final

_OPTIONS: Final = {
    r"ExternalKafka\(\.\.\., max_versions=\{'(\w+)': (\d+)\}\)": r"--max-version \1=\2",
    r"ExternalKafka\(\.\.\., time_scale=(\d+)\)": r"--time-scale \1",
    r"give ExternalKafka a client_config": "give --command-config",
    r"\bclient_config\b": "--command-config",
    r"^max_versions\b": "--max-version",
    r"^time_scale=": "--time-scale ",
    r"^prefix=": "--prefix ",
}


def in_options(message: str) -> str:
    """A message that names arguments of `ExternalKafka`, with the options of the command in their place.

    >>> in_options("ExternalKafka(..., max_versions={'Fetch': 11}) avoids this version")
    '--max-version Fetch=11 avoids this version'
    """
    for pattern, option in _OPTIONS.items():
        message = re.sub(pattern, option, message)
    return message
