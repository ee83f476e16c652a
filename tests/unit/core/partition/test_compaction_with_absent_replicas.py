"""A replica that is away for longer than `delete.retention.ms` still learns of each deletion."""

from support.broker.stepper import WALL_MS
from support.clusters.cluster_world import ClusterWorld
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.record import build


def test_tombstone_stays_until_all_replicas_have_it():
    world = ClusterWorld(
        1,
        log_cleanup_policy="compact",
        log_roll_ms=1,
        log_cleaner_backoff_ms=200,
        log_cleaner_delete_retention_ms=100,
        log_cleaner_min_cleanable_ratio=0,
    ).start()
    world.read = lambda *_: None  # it expects a record at each offset
    world.create("names")
    leader = world.leader("names", 0)
    absent = next(process for node_id, process in world.processes.items() if node_id != leader)

    def write(*records):
        for record in records:
            data = PartitionProduceData(0, bytearray(build([record], timestamp=WALL_MS + world.now_ms)))
            answer = world.ask(
                leader, ProduceRequest(None, -1, 9000, [TopicProduceData("names", bytes(16), [data])]), 9
            )
            assert answer.responses[0].partition_responses[0].error_code == 0
            world.run(400)

    def values(process):
        return [
            record.value
            for record in process.broker.replicas.get("names", 0).log.reader.records(0)
            if record.key == b"a"
        ]

    write((b"a", b"old"))
    absent.kill()
    write((b"a", None), *[(b"b", b"other")] * 5)
    assert values(world.processes[leader]) == [None]

    absent.start()
    write(*[(b"b", b"other")] * 16)
    assert [values(process) for process in world.processes.values()] == [[], [], []]
