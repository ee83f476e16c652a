"""A start on a damaged disk removes no intact batch behind the end of its log. It may be the last copy, so it must be set aside.

Other replicas mostly have these batches, too. So a client rarely sees that this brake has failed.
"""

from __future__ import annotations

from collections.abc import Callable

from tautolog.core.log.corruption import aside
from tautolog.core.log.segments.segment import LOG, SWAP
from tautolog.core.log.truncation import marker
from tautolog.invariants.observer import Node, Observer, Replica, Rule
from tautolog.sim import probes
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.losses import Cause


class SettingAside(Rule):
    """Compares the files of each log before the start of a process and after the recovery."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._before: dict[Node, dict[str, list[tuple[int, bytes]]]] = {}
        """For each folder that a process has not opened or deleted yet, its intact batches with their offsets."""

    def watch(self, node: Node) -> None:
        """Read a disk whose stored bytes a fault has changed."""
        if not node.disk.losses.ever(Cause.OF_SYNCED_DATA):
            return
        with node.disk.without_faults():
            folders = [name.rstrip("/") for name in node.disk.list("") if "@" in name]
            before = self._before[node] = {folder: _intact(node.disk, folder) for folder in folders}

        def delete(delete: Callable[[str], None], folder: str) -> None:
            before.pop(folder, None)
            delete(folder)

        probes.FOLDERS_DELETE.around(node.broker.replicas.logs.folders, delete)

    def opened(self, replica: Replica) -> None:
        """The folders of this partition still have each batch that the log lacks. The first one may have got its real offset back."""
        folder = replica.log.folder
        cut = [one for one in self._before.get(replica.node, {}).pop(folder, ()) if one[0] >= replica.end]
        kept = b"".join(data for path, data in replica.disk.files().items() if path.startswith(folder)) if cut else b""
        for offset, data in cut:
            if data not in kept and replica.end.to_bytes(8, "big") + data[8:] not in kept:
                text = f"the start removes the intact batch at offset {offset}, and does not set it aside"
                replica.fail(text, Guarantee.LAST_COPY)


def _intact(disk: SimDisk, folder: str) -> list[tuple[int, bytes]]:
    """None count if the last process has begun a truncation or a swap, because the start completes that."""
    names = disk.list(folder)
    if marker.FILE in names or any(name.endswith(SWAP) for name in names):
        return []
    return [
        (batch.base_offset, bytes(chunk[batch.position : batch.position + batch.size]))
        for name in names
        if name.endswith(LOG)
        for _, batch, chunk in aside.intact(disk, f"{folder}/{name}", 0)
        if batch is not None
    ]
