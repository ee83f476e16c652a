"""A cluster with the partition `t-0`, whose files a test can damage."""

from support.broker.stepper import WALL_MS
from support.clusters.cluster_world import ClusterWorld
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import build, records
from tautolog.sim import requests


class DamagedCluster(ClusterWorld):
    """`first` leads the partition, and `second` and `third` follow. The background check is off unless a test sets its rate."""

    def __init__(self, seed=1, brokers=3, **settings):
        defaults = {
            "log_scrub_bytes_per_second": 0,
            "log_initial_task_delay_ms": 0,
            "default_replication_factor": brokers,
        }
        super().__init__(seed, brokers, **defaults | settings)
        self.start().create("t")
        self.first = self.leader("t", 0)
        self.second, self.third, *_ = [*(node_id for node_id in self.processes if node_id != self.first), None, None]

    def write(self, *pairs, **header):
        """Produce one batch, and return its offset."""
        batch = bytearray(build(pairs, timestamp=WALL_MS + self.now_ms, **header))
        body = requests.produce("t", batch, timeout_ms=9000)
        result = self.ask(self.leader("t", 0), body, 9).responses[0].partition_responses[0]
        assert result.error_code == 0
        return result.base_offset

    def fill(self, count=12, size=700):
        """Write batches with two records each. After each fourth one, all replicas begin a new segment."""
        for number in range(count):
            self.write((b"k", b"%d" % number * size), (b"l", b"x"))
            if number % 4 == 3 and number < count - 1:
                self.roll(*self.processes)

    def roll(self, *node_ids):
        for node_id in node_ids:
            self.act(node_id, lambda broker, node_id=node_id: self.log(node_id).local.roll(broker.now))

    def fetch(self, offset, node_id=None):
        """Return the error code and the offsets that a consumer gets."""
        answer = self.ask(node_id or self.leader("t", 0), requests.fetch("t", offset, max_bytes=1 << 20), 12)
        data = answer.responses[0].partitions[0]
        return data.error_code, [record.offset for record in records(data.records)]

    def log(self, node_id, topic="t"):
        return self.processes[node_id].broker.replicas.get(topic, 0).log

    def stored(self, node_id, topic="t"):
        """The bytes of all segments."""
        disk = self.processes[node_id].disk
        with disk.without_faults():
            return b"".join(disk.read(one.log_path, 0, one.size) for one in self.log(node_id, topic).segments)

    def place(self, node_id, offset, topic="t"):
        """The file, the position and the size of the batch with an offset. The segment must be intact."""
        segment = self.log(node_id, topic).integrity.segment_of(offset)
        data = self.processes[node_id].disk.read(segment.log_path, 0, segment.size)
        batch = next(batch for batch in batches(data) if batch.last_offset >= offset)
        return segment.log_path, batch.position, batch.size

    def flip(self, node_id, offset, byte=-1, mask=1, topic="t"):
        """Change one byte of the batch with an offset."""
        path, position, size = self.place(node_id, offset, topic)
        self.processes[node_id].disk.rot(path, position + byte % size, mask)

    def put(self, node_id, path, position, data):
        """Write other bytes into a file."""
        disk = self.processes[node_id].disk
        for at, (old, new) in enumerate(zip(disk.read(path, position, len(data)), data, strict=False), position):
            disk.rot(path, at, old ^ new)

    def problems(self, node_id):
        return [problem.text for problem in self.processes[node_id].broker.problems.now()]

    def restart(self, node_id, *, cleanly=True, meanwhile=lambda: None):
        process = self.processes[node_id]
        process.stop() if cleanly else process.kill()
        meanwhile()
        process.start()
        assert self.run(20_000, lambda: process.ready)
