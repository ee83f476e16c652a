"""What earlier releases had: attributes of the result of a run, and drills. New code does not use them."""

from __future__ import annotations

from typing import Any, Final

from tautolog_checkers import Verdict

TESTS_OF_DRILLS: Final = {
    "frames": "",
    "queues": "",
    "quotas": "",
    "rates": "",
    "connection limits": "",
    "slots": "",
    "cache": "",
    "backlogs": "",
    "outages": "",
    "pipelines": "",
    "throttles": "",
    "hand-over": "",
    "spreading": "",
    "repair": "",
    "healing": "",
    "tiering": "",
    "schedule": "",
    "rules of routes": "",
    "delays": "",
    "routes": "",
    "outbox": "",
    "handlers": "",
    "priorities": "",
    "crashes": "",
    "refusals": "",
    "publishing": "",
    "positions": "",
    "delays beside a broker": "",
    "routes beside a broker": "",
    "outbox beside a broker": "",
    "shared runs": "",
    "bucket": "",
    "damaged log": "",
    "replicas": "",
    "removals of objects": "",
    "elections": "",
    "sessions": "",
    "comparisons": "",
    "shortening": "",
    "moves": "",
    "removals": "",
    "votes": "",
    "reports": "",
    "discovery": "",
    "disasters": "",
    "cold reads": "",
    "long work": "",
    "reads": "",
    "dead letters": "",
    "transactions": "",
    "wait topic": "",
    "relay": "",
    "jobs": "",
    "paused partitions": "",
    "stores of workers": "",
    "topics of workers": "",
    "fetched batches": "",
    "ids of records": "",
    "metadata reader": "",
    "disk probe": "",
    "reserve": "",
    "lifecycle": "",
    "voter changes": "",
    "doubts": "",
    "set-aside records": "",
    "folders": "",
    "remote uploads": "",
    "remote retention": "",
    "remote reads": "",
    "remote restarts": "",
    "remote losses": "",
    "claims": "",
    "remote decisions": "",
    "calls to the store": "",
    "background check": "",
    "coordinators": "",
    "administration": "",
    "failovers": "",
    "log sequences": "",
    "repeated decisions": "",
    "deposed leader": "",
    "remote waits": "",
    "reader of workers": "",
    "followers": "",
    "fetchers": "",
    "acknowledgements": "",
    "back-pressure": "",
    "batches": "",
    "flushes": "",
    "journals": "",
    "records in flight": "",
    "kept reads": "",
    "durability": "",
    "runs": "",
    "fetches": "",
    "merges": "",
}
"""A plan of 0.4 can name a drill, which ran one part of the broker or the worker. This is its test today, below `tests/properties/`."""


class OldResult:
    """The base class of `Result`."""

    __slots__ = ()

    reason = property(lambda self: self.verdict.reason)
    operations = property(lambda self: self.verdict.operations)

    @property
    def verdicts(self: Any) -> tuple[Verdict, ...]:
        """The verdict of each checker. Today there is one."""
        return (self.verdict,)

    @property
    def replay(self: Any) -> str:
        """The command that runs this seed again."""
        without = "".join(f" --without {name}" for name in self.plan.without)
        return (
            f"tautolog simulate --seeds {self.seed}..{self.seed} --profile {self.profile} --fsync {self.fsync}{without}"
        )
