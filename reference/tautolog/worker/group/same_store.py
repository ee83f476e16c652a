"""Keeps a worker with another store out of a group that needs leases, because leases count only within one store.

Each store has a random id, as a recorded fact. A URL cannot tell stores apart, because each machine has a `localhost`
and the same paths. Each member announces the id when it joins, and the leader compares them:

* The group's store is that of the member which has worked in it longest. Among newcomers alone, the majority decides.
* A member that needs leases, and is not known to have that store, gets no partition. It joins again after a while.
* It stops only on proof: the ids differ in a second rebalance, and both were read from the stores for that rebalance.
  An older id proves nothing, because a store that was emptied gets a new one.

An SQLite file with the same id on two hosts may be a copy in an image, or one file on a shared volume. So such a member
also announces whose reports it has seen in the file. Two members differ if each has seen its own, but not the other's.

A worker of 0.13 cannot be kept out, and keeps nobody out while it is the leader.
"""

from __future__ import annotations

import contextlib
import socket
import uuid
from collections import Counter
from collections.abc import Mapping
from enum import Enum
from typing import Any

from tautolog.worker.store import Partition, Progress, Store, StoreError
from tautolog.worker.store.retrying import RetryingStore

ID = "id"
"""The name of the fact."""
NUMBERS_OF_0_13 = Partition("store", 0)

Announcement = Mapping[str, Any]


class Verdict(Enum):
    """What the leader tells a member that it keeps out, as the user data of its empty assignment."""

    WAIT = b"\0tautolog.wait\0"
    STOP = b"\0tautolog.stop\0"


class StoreIdentity:
    """The names of a worker's store.

    Attributes:
        names: Each is an id, a space, and the host if the store is a file. It is empty until the store has responded.
        is_current: The last `read` has ended.
        worker: The name of this worker in its reports.
        reports: For a file, the workers whose reports it had then.

    """

    def __init__(self, url: str, worker: str) -> None:
        self.worker = worker
        self.reports: list[str] | None = None
        self.names: list[str] = []
        self.is_current = False
        self._id = uuid.uuid4().hex
        self._host = socket.gethostname() if url.startswith("sqlite:") else ""

    async def read(self, store: RetryingStore, of_reports: Store) -> None:
        """Read the id. A store without one gets that of its earlier self, if this worker has known it."""
        self.is_current = False
        with contextlib.suppress(StoreError):  # the leader then has no proof
            recorded = (await store.facts([ID])).get(ID)
            if recorded != self._id:
                if recorded is None:
                    await store.record(ID, self._id)
                    recorded = (await store.facts([ID])).get(ID, self._id)
                ids = [recorded, *await _numbers_for_0_13(store, int(recorded[:8], 16))]
                self.names = [f"{name} {self._host}" for name in ids]
                self._id = recorded
            if self._host:
                self.reports = [report.worker for report in await of_reports.workers()]
            self.is_current = True


async def _numbers_for_0_13(store: RetryingStore, number: int) -> list[str]:
    """A worker of 0.13 knows a store by the finished offsets of a made-up partition. Delete this after 0.14."""
    if not (await store.load([NUMBERS_OF_0_13]))[NUMBERS_OF_0_13].finished:
        await store.save(Progress(finished={NUMBERS_OF_0_13: [range(number, number + 1)]}), {})
    return [str(numbers.start) for numbers in (await store.load([NUMBERS_OF_0_13]))[NUMBERS_OF_0_13].finished]


def compare_stores(members: Mapping[str, Announcement]) -> dict[str, Verdict]:
    """Return the verdicts of the members that get no partition.

    >>> senior = {"store": ["a "], "is_current": True, "since": 100.0}
    >>> newcomer = {"store": ["b "], "is_current": True, "since": None, "needs_leases": True, "waits": 0}
    >>> compare_stores({"senior": senior, "newcomer": newcomer})["newcomer"].name
    'WAIT'
    >>> compare_stores({"senior": senior, "newcomer": newcomer | {"waits": 1}})["newcomer"].name
    'STOP'
    """
    workers = {member: said for member, said in members.items() if "store" in said}
    if not workers:
        return {}
    votes = Counter(name for said in workers.values() for name in _ids(said))

    def rank(member: str) -> tuple[int, float, str]:
        said = workers[member]
        if said.get("since") is not None:
            return 0, said["since"], member
        if "since" not in said and _ids(said):  # of 0.13
            return 1, 0, member
        return 2, -max((votes[name] for name in _ids(said)), default=0), member

    first = min(workers, key=rank)
    reference = workers[first]
    verdicts = {}
    for member, said in workers.items():
        if member == first or not said.get("needs_leases"):
            continue
        if _ids(said).isdisjoint(_ids(reference)):
            differs = True
        elif _may_be_copies(said, reference):
            differs = _sees(said, said) and _sees(reference, reference)
        else:
            continue
        is_proved = differs and said["waits"] and said["is_current"] and reference.get("is_current", True)
        verdicts[member] = Verdict.STOP if is_proved else Verdict.WAIT
    return verdicts


def _ids(said: Announcement) -> set[str]:
    """A worker of 0.13 whose store has not responded announces a random name without a space."""
    return {name.partition(" ")[0] for name in said["store"] if " " in name}


def _may_be_copies(said: Announcement, other: Announcement) -> bool:
    """Whether two members have files with one id on different hosts, and nothing shows that these are one file."""
    if said.get("reports") is None or other.get("reports") is None:
        return False
    return set(said["store"]).isdisjoint(other["store"]) and not _sees(said, other) and not _sees(other, said)


def _sees(said: Announcement, other: Announcement) -> bool:
    return other["worker"] in said["reports"]
