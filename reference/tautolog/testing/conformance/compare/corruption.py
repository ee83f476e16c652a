"""Finds the fetched records that no race explains: nobody has written them, or their batch is damaged.

A race can also end a Fetch early, but it cannot make that Fetch skip, repeat or reorder an offset.
Such a difference fails at first sight, and no entry of `allowed/` excuses it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any, Final

import attrs

from tautolog.testing.conformance.compare.differences import FieldDifference, Kind
from tautolog.testing.conformance.compare.requests import Request, Values, errors_of, find, partitions_of
from tautolog.testing.conformance.compare.sides import batches

_RECORDS: Final = "responses.partitions.records"
_INVENTED: Final = "has a record that nobody has written"
_WRONG_CHECKSUM: Final = "has a wrong checksum"
_FIELDS: Final = {_INVENTED: batches.CONTENT, _WRONG_CHECKSUM: ("has_valid_checksum",)}
"""The fields of a record in which each fault shows."""


def marked(differences: Sequence[FieldDifference], response: Values, sent: Sequence[Request]) -> list[FieldDifference]:
    """The differences of a response, with `is_corruption` where it applies. `sent` has all requests so far.

    A corrupt record gets a difference of its own only if no other one shows it, so that a defect keeps its name.
    """
    if not differences or not any(find(response, "records")):
        return list(differences)
    result = [
        attrs.evolve(difference, is_corruption=True)
        if _is_unreadable(difference) or _has_wrong_offsets(difference, response, sent)
        else difference
        for difference in differences
    ]
    for record, fault in _corrupt_records(response, sent):
        showing = [index for index, difference in enumerate(result) if _shows(difference, record, fault)]
        if showing:  # the last one is the innermost
            result[showing[-1]] = attrs.evolve(result[showing[-1]], is_corruption=True)
        else:
            request = differences[0].request
            result.append(FieldDifference(Kind.WRONG_DATA, request, _RECORDS, fault, None, record, is_corruption=True))
    return result


def _is_unreadable(difference: FieldDifference) -> bool:
    """The normal form has a text in the place of records that cannot be decoded."""
    return difference.path == _RECORDS and difference.kind != Kind.MINOR and type(difference.actual) is str


def _has_wrong_offsets(difference: FieldDifference, response: Values, sent: Sequence[Request]) -> bool:
    """Whether a Fetch repeats or reorders offsets, or passes one for which the reference has a record."""
    request = difference.request
    if request.api != "fetch" or difference.path != _RECORDS or difference.kind == Kind.MINOR:
        return False
    if type(difference.expected) is not list or type(difference.actual) is not list or not difference.actual:
        return False
    offsets = [record["offset"] for record in difference.actual]
    if any(later <= earlier for earlier, later in pairwise(offsets)):
        return True
    places = {place[:2] for place in partitions_of(response) if place[2] is difference.actual_entry}
    asked = [place[2]["fetch_offset"] for place in partitions_of(request.values) if place[:2] in places]
    position = max(asked, default=offsets[0])  # a request in a session need not name the partition
    missing = {record["offset"] for record in difference.expected} - set(offsets)
    return any(position <= offset < offsets[-1] for offset in missing) and not _may_compact(sent)


def _may_compact(sent: Sequence[Request]) -> bool:
    configs = list(find([request.values for request in sent], "configs"))
    return any("compact" in (value or "") for value in find(configs, "value"))


def _corrupt_records(response: Values, sent: Sequence[Request]) -> Iterator[tuple[Values, str]]:
    writes = [request.values for request in sent if request.api == "produce"]
    written = {content for batch in find(writes, "records") if batch for content in batches.contents(batch)}
    for _, _, partition in partitions_of(response):
        if errors_of(partition) or type(partition.get("records")) is not list:
            continue
        for record in partition["records"]:
            if not record["has_valid_checksum"]:
                yield record, _WRONG_CHECKSUM
            elif not record["is_control"] and tuple(record[field] for field in batches.CONTENT) not in written:
                yield record, _INVENTED


def _shows(difference: FieldDifference, record: Values, fault: str) -> bool:
    if difference.kind == Kind.MINOR:
        return False
    if difference.actual_entry is record:
        return difference.path.rpartition(".")[2] in _FIELDS[fault]
    is_on_both_sides = any(other == record for other in _records_in(difference.expected))
    return not is_on_both_sides and any(other is record for other in _records_in(difference.actual))


def _records_in(value: Any) -> Iterator[Any]:
    """For a list of records, or for any part of a response around it."""
    for records in (value, *find(value, "records")):
        if type(records) is list:
            yield from records
