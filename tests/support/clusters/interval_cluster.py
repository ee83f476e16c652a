"""A stepped cluster with `--fsync interval`. No periodic sync runs, and a test chooses which logs survive a power cut."""

from support.broker.stepper import WALL_MS
from support.clusters.cluster_world import ClusterWorld
from tautolog.protocol.records.record import build
from tautolog.sim import requests


class _LosesAll:
    def below(self, _bound):
        return 0


class IntervalCluster(ClusterWorld):
    """Each topic has one partition."""

    def __init__(self, brokers=1, *, interval=True, synced=False, **options):
        self._interval = interval
        settings = {"default_replication_factor": brokers, "min_insync_replicas": 1}
        for topic in ("offsets_topic", "transaction_state_log", "share_coordinator_state_topic"):
            settings |= {f"{topic}_num_partitions": 1, f"{topic}_replication_factor": brokers}
        super().__init__(0, brokers, synced=synced, **settings | options)
        self.start()

    def make_broker(self, *arguments, **options):
        return ClusterWorld.make_broker(*arguments, syncs_at_intervals=self._interval, **options)

    def partition(self, topic):
        """The replica of the leader."""
        return self.processes[self.leader(topic, 0)].broker.replicas.get(topic, 0)

    def ask_leader(self, topic, body, version):
        return self.ask(self.leader(topic, 0), body, version)

    def append(self, topic, count, value=b"old"):
        body = requests.produce(topic, build([(None, value)] * count, timestamp=WALL_MS))
        assert self.ask_leader(topic, body, 9).responses[0].partition_responses[0].error_code == 0

    def sync(self):
        for process in self.up.values():
            process.disk.sync_all()

    def cut_power(self, losing, *node_ids):
        """Cut the power of these brokers, or of all, when the kernel has written all logs except that of the topic `losing`."""
        for process in [self.processes[node_id] for node_id in node_ids or self.processes]:
            process.kill()
            disk = process.disk
            for folder in disk.list(""):
                if folder.endswith("/") and not folder.startswith(f"{losing}-"):
                    for name in disk.list(folder[:-1]):
                        disk.mark_dirty(folder + name)
            disk.sync_all()
            disk.power_cut(_LosesAll())
            process.kept_data = False

    def restart(self):
        """Start the brokers that are down, and wait until all replicas are in sync."""
        for process in self.processes.values():
            if not process.up:
                process.start()

        def is_whole(process):
            partitions = process.broker.replicas.partitions.values()
            return process.ready and all(len(partition.isr) == len(partition.replicas) for partition in partitions)

        assert self.run(30_000, lambda: all(map(is_whole, self.processes.values()))), self.reports
        self.run(300)
