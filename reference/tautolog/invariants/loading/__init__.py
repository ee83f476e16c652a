"""State that is loaded from a snapshot or a log equals the live state, and a load sets all timers that this state needs.

A broker that forgets to store or to restore something does harm only after a restart, and only if a client needs just this state then.
These checks need no restart: they run the shipped loading code beside the live broker, on a copy of its files, and compare all fields.
They change nothing in the run.

A sample of these loads runs every 100 simulated milliseconds. They also check that a copy of a folder can be recovered if its power is
cut at the start of a sync. A new field that nobody stores fails a run: either store it, or add it with its reason to the rules in this
folder.
"""

from __future__ import annotations

from tautolog.invariants import Check
from tautolog.invariants.loading.coordinators import CoordinatorsLoad
from tautolog.invariants.loading.logs import LogsLoad
from tautolog.invariants.loading.metadata import MetadataLoads
from tautolog.invariants.loading.power_cuts import PowerCutsAreSurvived
from tautolog.invariants.loading.recoveries import Recoveries
from tautolog.invariants.loading.share_partitions import SharePartitionsLoad
from tautolog.invariants.loading.timers import TimersAreSet


def checks() -> list[Check]:
    """Return the checks for one run."""
    recoveries = Recoveries()
    return [
        TimersAreSet(),
        CoordinatorsLoad(),
        SharePartitionsLoad(),
        MetadataLoads(),
        LogsLoad(recoveries),
        PowerCutsAreSurvived(recoveries),
    ]
