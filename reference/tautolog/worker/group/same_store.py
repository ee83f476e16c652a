"""Keeps a worker with another store out of a group that needs leases, because leases count only within one store.

Each store has a random id, as a recorded fact. A URL cannot tell stores apart, because each machine has a `localhost`
and the same paths. Each member announces the id when it joins, and the leader compares them:

* The group's store is that of the member which has worked in it longest. Among newcomers alone, the majority decides.
* A member that needs leases, and is not known to have that store, gets no partition. It joins again after a while.
* It stops only on proof: the ids differ in a second rebalance, and both were read from the stores for that rebalance.
  An older id proves nothing, because a store that was emptied gets a new one.

A copy of a store has its id: a database that was cloned for staging, or a file in an image. So each member also
announces whose reports it has seen in the store. It writes its own report first, so of two members with one store, at
least one sees the other. A newcomer has a copy if it has seen none of the reports that the group has seen. Reports
expire, so only a copy from the last ten seconds passes for its original.

A worker of 0.13 never reads the id again, and ignores verdicts. So it only gets no partition, and its id proves nothing
if the other member has seen a report that may be its own. Under a leader of 0.13, each member finds its own verdict.
"""

from __future__ import annotations

import contextlib
import socket
import uuid
from collections import Counter
from collections.abc import Mapping
from enum import Enum
from typing import Any

from tautolog.worker.store import Partition, Progress, Store, StoreError, WorkerStatus
from tautolog.worker.store.retrying import RetryingStore

ID = "id"
"""The name of the fact."""
NUMBERS_OF_0_13 = Partition("store", 0)
MAX_REPORTS = 8
"""A member announces only the reports of the oldest workers, because Kafka keeps all announcements in one record."""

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
        reports: The workers whose reports the store had then, and whether each had partitions. It is None if the
            worker needs no leases.

    """

    def __init__(self, url: str, worker: str, *, needs_leases: bool) -> None:
        self.worker = worker
        self.reports: dict[str, bool] | None = {} if needs_leases else None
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
            if self.reports is not None:
                self.reports = await self._read_reports(of_reports)
            self.is_current = True

    async def _read_reports(self, store: Store) -> dict[str, bool]:
        reports = await store.workers()
        if all(report.worker != self.worker for report in reports):
            with contextlib.suppress(StoreError):  # the reports of the others may suffice
                await store.report(WorkerStatus(self.worker))
            reports = await store.workers()
        oldest = sorted(reports, key=lambda report: -report.uptime)[:MAX_REPORTS]
        return {report.worker: bool(report.lag) for report in oldest}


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
        if _is_of_0_13(said) and _ids(said):
            return 1, 0, member
        return 2, -max((votes[name] for name in _ids(said)), default=0), member

    first = min(workers, key=rank)
    names = {said["worker"] for said in workers.values() if "worker" in said}
    verdicts = {member: _verdict(said, workers[first], names) for member, said in workers.items() if member != first}
    return {member: verdict for member, verdict in verdicts.items() if verdict}


def _verdict(said: Announcement, reference: Announcement, names: set[str]) -> Verdict | None:
    """Compare a member with the one that has the group's store. `names` are those of all members later than 0.13."""
    has_other_id = _ids(said).isdisjoint(_ids(reference))
    if _is_of_0_13(said):
        is_compared = reference.get("needs_leases") and reference["is_current"] and _ids(said)
        return Verdict.WAIT if is_compared and has_other_id and not _sees_stranger(reference, names) else None
    if not said["needs_leases"] or (_is_of_0_13(reference) and _sees_stranger(said, names)):
        return None
    if has_other_id:
        differs = True
    elif _may_have_copy(said, reference):
        differs = bool(said["reports"] and reference["reports"])
    else:
        return None
    is_proved = differs and said["waits"] and said["is_current"] and reference.get("is_current", True)
    return Verdict.STOP if is_proved else Verdict.WAIT


def _is_of_0_13(said: Announcement) -> bool:
    return "since" not in said


def _ids(said: Announcement) -> set[str]:
    """A worker of 0.13 whose store has not responded announces a random name without a space."""
    return {name.partition(" ")[0] for name in said["store"] if " " in name}


def _may_have_copy(said: Announcement, reference: Announcement) -> bool:
    """A member that the group has accepted is not in doubt again, because a failover makes a copy for a short time."""
    if said["since"] is not None or said.get("reports") is None or reference.get("reports") is None:
        return False
    return set(said["reports"]).isdisjoint(reference["reports"])


def _sees_stranger(said: Announcement, names: set[str]) -> bool:
    """Whether the store of a member has the report of a worker with partitions that has none of these names."""
    reports = said.get("reports") or {}
    return any(has_partitions and name not in names for name, has_partitions in reports.items())
