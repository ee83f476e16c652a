"""How each listed test fails (`failures.json`), so that its entry excuses no other failure.

A failure is described by its exception and by the lines of the test that led to it. Messages are left out, because
they have ports and random ids. A comparison of two short values keeps them, because one line can fail in two ways.
"""

import json
import re
from collections import Counter

_EXCEPTION = re.compile(r"^(?:Caused by: )?(?:[a-z][\w$]*\.)+([A-Z][\w$]*)(?::|$)", re.MULTILINE)
_FRAME = re.compile(r"^\tat (?:org\.apache\.)?kafka\.[^(]*\((\w+\.(?:java|scala):\d+)\)", re.MULTILINE)
_SHORT = r"(?:-?\d{1,2}|true|false|null|[A-Z_]+)"
_DETAIL = re.compile(rf"reads internals: [\w.]+|expected: <{_SHORT}> but was: <{_SHORT}>")


def describe(fault):
    r"""The description of a stack trace. Without a line of a test, it has the innermost line of Kafka's code.

    >>> describe("a.AssertionError: expected: <1> but was: <0>\n\tat kafka.ATest.testB(ATest.scala:7)")
    'AssertionError (expected: <1> but was: <0>) at ATest.scala:7'
    """
    own = fault.partition("\nCaused by: ")[0]
    exceptions = _EXCEPTION.findall(fault) or ["an error"]
    text = " from ".join(dict.fromkeys([exceptions[0], exceptions[-1]]))
    if detail := _DETAIL.search(own.partition("\n")[0]):
        text += f" ({detail[0]})"
    frames = _FRAME.findall(own)
    lines = [frame for frame in frames if re.match(r"\w+Test\.", frame)] or frames[:1]
    return f"{text} at {', '.join(dict.fromkeys(lines))}" if lines else text


def of(result):
    return {describe(fault) for fault in result.faults}


def confirmed(attempts, recorded):
    """The failures of these attempts that were recorded before, or that came twice. Load can cause a single one."""
    counts = Counter(failure for attempt in attempts for failure in of(attempt))
    return sorted(failure for failure, count in counts.items() if count > 1 or failure in recorded)


def read(path):
    return json.loads(path.read_text("utf-8"))


def write(path, failures):
    path.write_text(json.dumps(failures, indent=2, sort_keys=True) + "\n", "utf-8")
