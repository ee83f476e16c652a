"""Says which lines of its input `produce` has written, after a failure or a signal.

Each partition writes its records in order, but a failure stops only one of them. So later lines may be written:

>>> print(describe(Progress(acknowledged=7, last=9, missing=[5, 8, 10], is_certain=True), "written to t"))
written to t: 7 records, which are all up to line 9 except lines 5, 8; to lose none, continue at line 5
"""

from __future__ import annotations

from typing import Final

from tautolog.client.sending import Progress
from tautolog.common.text import count

MAX_LISTED: Final = 10
"""The number of missing lines that a message names."""


def describe(progress: Progress, written: str) -> str:
    """The tokens of `progress` are the numbers of the lines. `written` is such as "written to orders"."""
    records, missing = count(progress.acknowledged, "record"), sorted(progress.missing)
    gaps = [line for line in missing if line < (progress.last or 0)]
    if not progress.is_certain and missing:
        doubtful = f"line {missing[0]}"
        if (end := max(missing[-1], progress.last or 0)) > missing[0]:
            doubtful = f"lines {missing[0]} to {end}"
        return (
            f"{written}: at least {records}, with all before line {missing[0]}; the outcome of {doubtful} is unknown; "
            f"to lose none, continue at line {missing[0]}, which may repeat records"
        )
    if not progress.acknowledged:
        return f"nothing was {written}"
    if not gaps:
        return f"{written} before that: {records}, the last from line {progress.last}"
    advice = f"to lose none, continue at line {gaps[0]}"
    if len(gaps) <= MAX_LISTED:
        lines = f"{'line' if len(gaps) == 1 else 'lines'} {', '.join(map(str, gaps))}"
        return f"{written}: {records}, which are all up to line {progress.last} except {lines}; {advice}"
    return (
        f"{written}: {records}, which are all before line {gaps[0]}, and all but {len(gaps):,} from there to line "
        f"{progress.last}; {advice}, which repeats the later ones"
    )
