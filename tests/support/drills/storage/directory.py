"""A drill of the data directory: it keeps its identity, has one owner, and knows whether it may have lost data."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress

from support.drills.storage.drill import StorageDrill, fail
from tautolog.net.disk.directory import Identity, Refused, claim, joined, kept_data, stopped_cleanly
from tautolog.sim.disk import ROOT
from tautolog.sim.guarantees import Guarantee


class DirectoryDrill(StorageDrill):
    """Each action is the rest of one run of a broker, and the start of the next one."""

    subject = "the data directory"

    _identity: Identity | None = None
    _complete = False
    """Whether the cluster knows about each loss of data."""
    _recorded = True
    """Whether the disk has accepted all records of the runs since then."""

    def begin(self) -> Mapping[Callable[[], None], int]:
        """See `StorageDrill.begin`."""
        self._start()
        return {self._join: 2, self._stop: 1, self._kill: 1, self._power_cut: 1}

    def _start(self) -> None:
        system = self.disk.system
        self.disk.close()
        if self._identity is not None:
            self._is_refused("another node", self._identity.node_id + 1, None)
            self._is_refused("another cluster", None, "other")
        identity, _ = claim(ROOT, system=system)
        if identity != (self._identity or identity):
            fail(f"the directory was {self._identity}, and is {identity} now", Guarantee.UNIQUE_IDS)
        self._identity = identity
        self._is_refused("a second process", None, None)
        kept = kept_data(ROOT, system)
        if kept and not self._complete:
            fail("the broker says that it has all its data, but it may have lost some", Guarantee.RECORDS_SURVIVE)
        if self._complete and self._recorded and not kept:
            fail("the broker has all its data, but says that it may have lost some", Guarantee.RESTORED)

    def _is_refused(self, who: str, node_id: int | None, cluster_id: str | None) -> None:
        with suppress(Refused):
            claim(ROOT, node_id, cluster_id, self.disk.system)
            fail(f"{who} may use the directory", Guarantee.UNIQUE_IDS)

    def _record(self, write: Callable[..., None]) -> None:
        before = self.refusals
        with self.attempt("append", "read", "rename"):
            write(ROOT, self.disk.system)
        self._recorded &= self.refusals == before

    def _join(self) -> None:
        self._complete = self._recorded = True
        self._record(joined)

    def _stop(self) -> None:
        self._record(stopped_cleanly)
        if self.stream.below(2):
            self.disk.power_cut()
        self._start()

    def _kill(self) -> None:
        self._start()

    def _power_cut(self) -> None:
        self.disk.power_cut()
        self._complete = False
        self._start()
