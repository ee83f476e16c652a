"""With `--fsync interval`, a transaction is whole or absent after a power cut, whichever log loses its unsynced writes."""

from itertools import product

import pytest

from support.broker.stepper import WALL_MS
from support.clusters.interval_cluster import IntervalCluster
from support.sizes import every
from tautolog.core.metadata.names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.protections import Protection
from tautolog.protocol.messages import txn_offset_commit as committing
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.records.record import build
from tautolog.sim import requests

NAME, TIMEOUT_MS = "bank", 2000
OUTPUTS = "debits", "credits"
LOGS = (*OUTPUTS, OFFSETS_TOPIC, TRANSACTIONS_TOPIC)
WRITES = 11
"""Three entries, two records, the offset, the decision, three markers, and the completion."""
WHOLE, ABSENT = ["committed"] * 3, ["absent"] * 3


class Bank(IntervalCluster):
    def __init__(self, brokers=1, **options):
        super().__init__(brokers, **options)
        for topic in ("transfers", *OUTPUTS):
            self.create(topic)
        self.create_groups()
        self.ask(1, FindCoordinatorRequest(key_type=1, coordinator_keys=[NAME]), 4)
        self.run(1000)
        response = self.ask_leader(TRANSACTIONS_TOPIC, InitProducerIdRequest(NAME, TIMEOUT_MS), 5)
        assert response.error_code == 0
        self.producer = response.producer_id, response.producer_epoch
        self.is_acknowledged = False
        self.sync()

    def produce_request(self, topic):
        header = {"producer_id": self.producer[0], "producer_epoch": self.producer[1], "base_sequence": 0}
        batch = build([(None, b"5")], timestamp=WALL_MS, transactional=True, **header)
        return requests.produce(topic, batch, transactional_id=NAME)

    def transfer(self, writes=WRITES):
        """Run a transaction until the leaders have made so many of its writes."""
        offset = committing.TxnOffsetCommitRequestPartition(0, 1)
        offsets = [committing.TxnOffsetCommitRequestTopic("transfers", partitions=[offset])]
        steps = [
            *((topic, self.produce_request(topic), 12) for topic in OUTPUTS),
            (OFFSETS_TOPIC, committing.TxnOffsetCommitRequest(NAME, NAME, *self.producer, topics=offsets), 5),
            (TRANSACTIONS_TOPIC, EndTxnRequest(NAME, *self.producer, committed=True), 5),
        ]

        def send_next(response):
            if steps:
                topic, body, version = steps.pop(0)
                self.send(self.leader(topic, 0), body, version, send_next)
            else:
                self.is_acknowledged = response.error_code == 0

        logs = [self.partition(topic).log for topic in LOGS]
        before = sum(log.end_offset for log in logs)
        send_next(None)
        assert self.run(1000, lambda: sum(log.end_offset for log in logs) >= before + writes)

    def outcomes(self):
        """What has become of the debit, the credit and the offset when the transaction has timed out."""
        self.restart()
        self.run(TIMEOUT_MS + 1000)
        return [self._outcome(self.partition(topic)) for topic in (*OUTPUTS, OFFSETS_TOPIC)]

    def _outcome(self, partition):
        if partition.last_stable_offset < partition.log_end_offset:
            return "hanging"
        has_records = any(not batch.is_control for batch, _ in partition.log.reader.batches(0))
        return "committed" if has_records and not partition.log.producers.aborted else "absent"


CUTS = list(product(range(1, WRITES + 1), LOGS[1:]))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("brokers", "writes", "losing"), [*((1, *cut) for cut in every(2, CUTS)), *((3, *cut) for cut in every(10, CUTS))]
)
def test_transaction_is_whole_or_absent(brokers, writes, losing):
    bank = Bank(brokers)
    bank.transfer(writes)
    bank.cut_power(losing)
    assert bank.outcomes() in ([WHOLE] if bank.is_acknowledged else [WHOLE, ABSENT])


@pytest.mark.parametrize(
    ("writes", "losing", "outcomes"),
    [
        (WRITES, "credits", ["committed", "absent", "committed"]),
        (2, TRANSACTIONS_TOPIC, ["hanging", "absent", "absent"]),
    ],
)
def test_unordered_syncs_break_a_transaction(writes, losing, outcomes):
    bank = Bank(without=frozenset({Protection.TRANSACTION_SYNC_ORDER}))
    bank.transfer(writes)
    bank.cut_power(losing)
    assert bank.outcomes() == outcomes


@pytest.mark.quick("1")
@pytest.mark.parametrize("brokers", [1, 3])
def test_marker_that_a_killed_broker_has_left_in_the_page_cache_is_synced_before_the_completion(brokers):
    bank = Bank(brokers)
    bank.transfer(WRITES - 1)
    unsynced = [topic for topic in LOGS if bank.partition(topic).flushing]
    for process in bank.processes.values():
        process.kill()
        process.start()

    def is_complete():
        states = (process.broker.transactions.transactions.get(NAME) for process in bank.processes.values())
        return any(found and found.state.name == "COMPLETE_COMMIT" for found in states)

    assert bank.run(30_000, is_complete)
    bank.cut_power(unsynced[0])
    assert bank.outcomes() == WHOLE


def test_each_in_sync_replica_keeps_an_acknowledged_record():
    bank = Bank(3)
    follower = next(process for node_id, process in bank.processes.items() if node_id != bank.leader("debits", 0))
    follower.sync_ms = lambda: 100
    folder = bank.partition("debits").log.folder
    response = bank.ask_leader("debits", bank.produce_request("debits"), 12)
    assert response.responses[0].partition_responses[0].error_code == 0
    bank.cut_power("debits")
    assert all(process.disk.size(f"{folder}/{0:020}.log") for process in bank.processes.values())


def test_transaction_syncs_no_other_log():
    bank = Bank()
    bank.append("transfers", 1)
    bank.transfer()
    assert bank.processes[1].disk.dirty_in(bank.partition("transfers").log.folder)


@pytest.mark.parametrize("configs", [{}, {"log_flush_interval_ms": 1}])
def test_transaction_waits_for_no_sync_with_fsync_never(configs):
    bank = Bank(interval=False, **configs)
    bank.processes[1].sync_ms = lambda: 60_000
    bank.transfer()
    assert bank.run(10, lambda: bank.is_acknowledged)


@pytest.mark.quick("900-outcomes0-1", "1100-outcomes1-1")
@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize(("age_ms", "outcomes"), [(900, ["committed", "absent", "committed"]), (1100, WHOLE)])
def test_flush_interval_with_fsync_never_protects_only_older_transactions(brokers, age_ms, outcomes):
    bank = Bank(brokers, interval=False, log_flush_interval_ms=1000)
    bank.run(1100)
    bank.transfer()
    bank.run(age_ms)
    assert bank.is_acknowledged
    bank.cut_power("credits")
    assert bank.outcomes() == outcomes


def test_commit_on_a_single_broker_is_visible_with_its_response():
    bank = Bank()
    bank.transfer(1)
    assert bank.run(100, lambda: bank.is_acknowledged)
    assert [bank.partition(topic).last_stable_offset for topic in OUTPUTS] == [2, 2]


def test_durable_decision_gets_its_response_although_the_markers_are_slow():
    bank = Bank()
    bank.transfer(WRITES - 1)
    bank.processes[1].sync_ms = lambda: 60_000
    assert bank.run(2000, lambda: bank.is_acknowledged)
    assert bank.partition("debits").flushing


def test_retry_of_a_slow_offset_commit_replaces_a_commit_that_came_in_between():
    bank = Bank(offsets_commit_timeout_ms=100)
    bank.processes[1].sync_ms = lambda: 150 if bank.partition(OFFSETS_TOPIC).log_end_offset == 1 else 1
    offsets = [
        committing.TxnOffsetCommitRequestTopic(
            "transfers", partitions=[committing.TxnOffsetCommitRequestPartition(0, 1)]
        )
    ]
    own = committing.TxnOffsetCommitRequest(NAME, NAME, *bank.producer, topics=offsets)
    steps = (own, 5), (requests.commit_offset(NAME, "transfers", 7), 9), (own, 5)
    errors = [bank.ask(1, *step).topics[0].partitions[0].error_code for step in steps]
    assert list(map(bool, errors)) == [True, False, False]
    assert bank.ask(1, EndTxnRequest(NAME, *bank.producer, committed=True), 5).error_code == 0
    assert bank.processes[1].broker.groups.groups[NAME].offsets["transfers"][0].offset == 1
