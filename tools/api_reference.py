"""Renders `docs/reference/apis.md`.

The versions come from the request handlers.
"""

from __future__ import annotations

from tautolog.core import api
from tautolog.protocol import schema

HEAD = """\
# Supported APIs

This page lists the Kafka protocol requests that the broker supports. [Compatibility](compatibility.md) lists the features, and
[differences](differences.md) lists the responses that differ from Apache Kafka's.

`python -m tools` generates the page from `reference/tautolog/core/api/`. Each API has a module there, whose docstring has the details.

The broker closes the connection when it gets any other request, as Apache Kafka does for a request that it does not support. It
also closes the connection in three cases that Apache Kafka accepts: a length below -1, a string that is not UTF-8, and a tagged
field whose size is wrong.

| key | API | versions |
|---|---|---|
"""


def render() -> str:
    """Return the page."""
    table = sorted(api.handlers().values(), key=lambda handler: handler.key)
    rows = []
    for handler in table:
        name = schema.load(handler.name).request.name.removesuffix("Request")
        worked = f"{handler.lowest}-{handler.last}" if handler.lowest != handler.last else f"{handler.last}"
        if handler.first != handler.lowest:
            worked += f" (works from {handler.first})"
        rows.append(f"| {handler.key} | {name} | {worked} |\n")
    return HEAD + "".join(rows)
