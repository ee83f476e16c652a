"""The lines of a trace file that are not events, and the bytes of such files."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, TypeAlias

Line: TypeAlias = dict[str, Any]


def shortened(reason: str) -> list[Line]:
    """The last line of a trace that cannot describe the rest of its run. There is none without a reason."""
    return [{"shortened": reason}] if reason else []


def in_parts(parts: Iterable[Iterable[Line]]) -> Iterator[Line]:
    """The lines of several parts. Each part begins in the initial state of the model, so the bounds can stay small."""
    for number, part in enumerate(parts, 1):
        if number > 1:
            yield {"part": number}
        yield from part


def files_of(documents: Mapping[str, list[Line]]) -> dict[str, bytes]:
    """The content of a file for each model whose trace has lines."""
    return {
        model: "".join(f"{json.dumps(line, separators=(',', ':'))}\n" for line in lines).encode()
        for model, lines in documents.items()
        if lines
    }


def why_shortened(files: Mapping[str, bytes]) -> str:
    """The reasons of those traces that end early, by the name of each model. The text is empty if all are complete."""
    last = {model: json.loads(content.splitlines()[-1]) for model, content in files.items()}
    return "; ".join(
        f"the trace of {model} ends early: {line['shortened']}" for model, line in last.items() if "shortened" in line
    )
