"""The machines of a cluster: each broker has a process, a port and a disk of its own. The site notes what the processes use."""

import signal
import time
from collections import defaultdict
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from support.sizes import size
from support.storage.disks import Disk
from tautolog.local.ports import reserve
from tautolog.local.python import TAUTOLOG
from tautolog.local.served import Served

FOUNDERS = (1, 2, 3)
MOST = 5
DISK_MB = 160
"""Less than what clients write in the year, so retention and compaction must work."""
IMBALANCE_S = size(2, 20)
SETTINGS = {
    "cluster.id": "year",
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "offsets.topic.num.partitions": 5,
    "offsets.topic.replication.factor": 3,
    "offsets.topic.segment.bytes": 1 << 20,
    "log.retention.check.interval.ms": 10_000,
    "leader.imbalance.check.interval.seconds": IMBALANCE_S,
}
"""Only housekeeping is faster than by default. The timeouts that decide how long a failure lasts are the defaults."""


class Usage(NamedTuple):
    at: float
    resident_mb: float
    leaked_files: int
    """Descriptors of deleted files in the data directory, and second descriptors of its other files."""
    other_descriptors: int
    """Those outside of the data directory, which are mostly sockets."""


def _targets_of_descriptors(pid):
    targets = []
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # the process has closed it meanwhile
            targets.append(str(link.readlink()))
    return targets


class Deployment(ExitStack):
    def __init__(self, folder):
        super().__init__()
        self._folder = folder
        ports = reserve(2 * MOST, self)
        self._clients = {node: f"127.0.0.1:{ports[node - 1]}" for node in range(1, MOST + 1)}
        self._controllers = {node: f"127.0.0.1:{ports[-node]}" for node in range(1, MOST + 1)}
        self.bootstrap = ",".join(self._clients[node] for node in FOUNDERS)
        self.disks = {}
        self.running = {}
        self.without_controller = (0, 0)
        """The begin and the end of the time in which the others replace a controller that stands still."""
        self.usage = defaultdict(list)
        """(node, process id) -> the samples of this process."""

    def new_disk(self, node):
        self.disks[node] = self.enter_context(Disk(self._folder / str(node) / "data", DISK_MB))

    def launch(self, node, program=TAUTOLOG):
        """Start a broker on its disk. The founders have the configs that the last release needs, and keep them."""
        settings = {
            **SETTINGS,
            "node.id": node,
            "listeners": f"PLAINTEXT://{self._clients[node]},CONTROLLER://{self._controllers[node]}",
        }
        if node in FOUNDERS:
            settings["controller.quorum.voters"] = ",".join(f"{one}@{self._controllers[one]}" for one in FOUNDERS)
        else:
            settings["controller.quorum.bootstrap.servers"] = ",".join(self._controllers[one] for one in FOUNDERS)
        broker = Served(self._folder / str(node), settings, program=(*self.disks[node].prefix, *program))
        broker.port = int(self._clients[node].rpartition(":")[2])
        self.callback(broker.stop)
        broker.launch()
        self.running[node] = broker
        return broker

    def stop(self, node):
        assert self.running.pop(node).stop() == 0

    def kill(self, node):
        self.running.pop(node).kill()

    def pause(self, node, *, paused):
        self.running[node].process.send(signal.SIGSTOP if paused else signal.SIGCONT)

    def sample(self):
        for node, broker in self.running.items():
            assert not broker.process.ended(), f"broker {node} has ended by itself:\n{broker.log_text()[-3000:]}"
            targets = _targets_of_descriptors(broker.pid)
            files = [target for target in targets if target.startswith(f"{self._folder / str(node)}/data/")]
            # The storage keeps any file open that it has read, up to a limit, so one descriptor for each is no leak.
            cached = {file for file in files if not file.endswith(" (deleted)")}
            usage = Usage(time.monotonic(), broker.resident_mb(), len(files) - len(cached), len(targets) - len(files))
            self.usage[node, broker.pid].append(usage)

    def segments(self, node, topic, partition):
        """The files of the records of a replica, oldest first."""
        return sorted(self.disks[node].files.glob(f"{topic}-{partition}@*/*.log"))
