"""Decides from the runs with a sample which check suits some outputs, and which of their fields it must leave out."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from tautolog.testing.application.comparison import Comparison, id_of, ids_of, paths_in
from tautolog.testing.application.equality.difference import variation
from tautolog.testing.application.equality.lines import KEY, Line, View, lines_of, name_of
from tautolog.testing.application.setup.sampling import COMMAND, Output, Sample, Sampled
from tautolog.testing.application.setup.service import Service
from tautolog.testing.fixtures.record import Record


class Ids(NamedTuple):
    """The results have the id of each record once. It is this `field`, or else the whole value."""

    field: str | None
    are_ordered: bool


class Varying(NamedTuple):
    """What differs between two equal runs. The `others` are places for which no option helps."""

    ignore: list[str]
    last_values: list[str]
    others: list[str]


def keeps_state(run: Sampled, service: Service) -> bool:
    """Whether a program may remember a run: in a server, or in a file that is more than a log of lines."""
    has_files = any(output.results is None for output in run.outputs)
    return has_files or bool(
        run.servers or service.dependencies or any(output.option == COMMAND for output in run.outputs)
    )


def id_field(sample: Sample, sent: Sequence[Record], outputs: Sequence[Output]) -> Ids | None:
    """Return how the check by ids can read these outputs, or None if they need the comparison."""
    if sample.value is None or len(sample.topics) != 1:
        return None
    fields: list[str] = []
    with suppress(ValueError):
        fields = sorted(paths_in(json.loads(sent[0].value or b"")), key=lambda name: not name.lower().endswith("id"))
    for field in (*fields, None):
        with suppress(ValueError):  # a result lacks this field
            records = {id_of(record, field) or "": [record] for record in sent}
            places = [ids_of(output.results or [], field) for output in outputs]
            if len(records) == len(sent) and Counter(name for ids in places for name in ids) == Counter(list(records)):
                return Ids(field, not Comparison(records, *places).reorderings)
    return None


def varying(outputs: Sequence[Output], again: Sampled) -> Varying:
    """Compare outputs with those of a second run. A place must keep a field that tells its results apart, or it would prove nothing."""
    names = {output.name for output in outputs}
    first, second = _lines(outputs), _lines([output for output in again.outputs if output.name in names])
    fields, last_values, others = variation(View(), first, second)
    for place in dict.fromkeys(field.place for field in fields):
        own = [line for line in first if line.place == place]
        kept = View(tuple(fields)).of(own)
        has_value = any(name_of(path).partition(".")[0] != KEY for line in kept for path, _ in line.fields)
        if not has_value or len(kept) == 1 < len(own):
            others.append(place)
    return Varying([str(field) for field in fields if field.place not in others], last_values, others)


def _lines(outputs: Sequence[Output]) -> list[Line]:
    return [line for output in outputs for line in lines_of(output.name, output.results or [])]
