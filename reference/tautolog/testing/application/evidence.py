"""Demands the evidence for "holds": a history without a failure counts only if its test could have failed.

Each function returns what a history lacks, or nothing. The runner asks some of them early, to give up in time.
"""

from __future__ import annotations

from typing import Final

from tautolog.local.programs.faults import variable_of
from tautolog.local.programs.names import ERRORS
from tautolog.testing.application.check import RECOVERY
from tautolog.testing.application.history import (
    Bypassed,
    FaultArmed,
    FaultEnded,
    History,
    Position,
    SeedEnded,
    Sent,
    Started,
    Supervised,
)


def of_dependencies(history: History) -> str:
    """The service must have used the proxy of each dependency."""
    unused = next((entry.unused for entry in reversed(history.entries) if isinstance(entry, Supervised)), ())
    if not unused:
        return ""
    return (
        f"the program has sent nothing to the proxy of {unused[0]}. It must take that address from its arguments or "
        f"its environment, such as {variable_of(unused[0])}_ADDRESS. If it reads the address from a file, give the "
        "proxy a fixed port (NAME=LOCAL_PORT:HOST:PORT), and write 127.0.0.1:LOCAL_PORT in that file."
    )


def _of_bypasses(history: History) -> str:
    """A greeting at a proxy proves nothing, if the service does its work at the real address."""
    ends = (entry for entry in history.entries if isinstance(entry, FaultEnded))
    reached = {end.fault.dependency for end in ends if end.has_struck}
    for entry in history.entries:
        if isinstance(entry, Bypassed) and entry.dependency not in reached:
            return (
                f"no fault has reached {entry.dependency}, because the program bypasses its proxy and connects to "
                f"{entry.address}. Turn off the discovery of addresses in its client, as directConnection=true does "
                "for MongoDB, or let the server advertise a fixed port of the proxy (NAME=LOCAL_PORT:HOST:PORT)."
            )
    return ""


def of_results(history: History) -> str:
    """The test must not have taken its own input for results."""
    written = {topic for entry in history.entries if isinstance(entry, Position) for topic in entry.written}
    for topic in history.settings.topics:
        if topic in history.settings.results_topics and topic not in written:
            return (
                f"the test cannot fail: its results in {topic} are its own input, and the program has written "
                "nothing there; name the topic that it writes"
            )
    return ""


def _of_faults(history: History) -> str:
    """A fault must have struck in each seed."""
    struck = in_earlier_seeds = 0
    for entry in history.entries:
        if isinstance(entry, FaultEnded) and entry.has_struck:
            struck += 1
        elif isinstance(entry, SeedEnded):
            if struck == in_earlier_seeds:
                return f"no fault was injected in seed {entry.seed}, so it proves nothing"
            in_earlier_seeds = struck
    return "" if struck else "no fault was injected, so the history proves nothing"


def _of_end(history: History) -> str:
    """Each fault and each seed must be over. In 0.8, only the check by ids has recorded the end of a seed."""
    settings, entries = history
    ended = {entry.seed for entry in entries if isinstance(entry, SeedEnded)}
    if left := [seed for seed in settings.seeds if seed not in ended]:
        return f"the history ends before seed {left[0]} is over"
    last = {type(entry): index for index, entry in enumerate(entries)}
    if last.get(FaultArmed, -1) > last.get(FaultEnded, -1):
        return "the history ends before its last fault is over"
    if settings.view is None and Started in last and last.get(Sent, -1) > last.get(SeedEnded, -1):
        return "the history ends before its last seed is over"
    return ""


def untested_recovery(history: History) -> str:
    """Say what a test that requires recovery has not tried. Its other guarantees were tested, so it still holds."""
    if RECOVERY not in history.settings.require:
        return ""
    struck = [entry.fault for entry in history.entries if isinstance(entry, FaultEnded) and entry.has_struck]
    if any(fault.is_outage_of_kafka for fault in struck):
        return ""
    supervised = [entry for entry in history.entries if isinstance(entry, Supervised)]
    has_refusal = any(consumer.refusals for entry in supervised for consumer in entry.consumers)
    advice = "the outage of Kafka needs the fault stop-during-outage, and outage must not be excluded"
    if has_refusal or any(fault.kind in ERRORS and not fault.is_pair for fault in struck):
        return f"recovery from an outage of Kafka was not tested: {advice}"
    return f"recovery was not tested, because no error has come without a restart: {advice}"


RULES: Final = [of_dependencies, _of_bypasses, _of_faults, of_results, _of_end]


def lacking(history: History) -> str:
    """Apply all rules. The faults of `assert_processed` are those of its caller, so its history needs none."""
    return next(filter(None, (rule(history) for rule in RULES)), "") if history.settings.injects_faults else ""
