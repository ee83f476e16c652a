"""A busy transactional producer begins each transaction right behind the last, and uses up its epochs.

* With the first protocol, a begin behind a commit on the same connection waits for the markers. If it is refused, the producer may abort.
* With the second one, an end whose answer is lost can be repeated, also when it has given the producer a new id.
* A request that is appended in slices is not overtaken, and stops when its transaction or its leader epoch ends.
* A replaced producer is fenced, and a consumer gets exactly the committed transactions.
"""

import pytest

from support.draws import drawn
from support.sizes import size
from support.storage.known_logs import KnownCluster, Transaction
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.runtime.limits import NodeLimits
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.fetch import FetchPartition
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.codecs import Codec, packed
from tautolog.protocol.records.record import build

WIDE = 20


class Producer(KnownCluster):
    def __init__(self, draws):
        super().__init__(draws, {})
        self.limits = NodeLimits(
            highest_producer_epoch=2,
            producer_id_block=draws.choose("producer ids in a block", [1, 1000]),
            slice_cost=150,
            wide_produce_batches=4,
            produce_batches_at_once=1,
        )
        self.processes[1].slowest_sync_ms = 2
        self.start()
        (self.orders,) = self.known("orders")

    def check_committed(self):
        part, _ = self.read(self.orders.topic, self.orders.index, 0, isolation_level=1)
        self.orders.check_part(FetchPartition(partition_max_bytes=1 << 20), part, committed=True, is_first=True)


def _error(answer):
    return int(answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)


@pytest.mark.slow
@drawn(size(4, 300))
def test_end_can_be_repeated_and_a_replaced_producer_is_fenced(draws):
    producer = Producer(draws)
    log = producer.orders
    transaction = producer.begin("shop")
    for _ in range(8):
        producer.append([log], transaction)
        commit = draws.below(2) == 0
        body = EndTxnRequest("shop", transaction.producer_id, transaction.epoch, commit)
        if draws.below(4) == 3:
            following = producer.begin("shop")
            producer.await_markers(transaction, commit=False)
            body.committed = True
            assert producer.coordinated(body, 5).error_code, "a producer that was replaced commits its transaction"
        else:
            following = producer.finish(transaction, commit=commit)
            again = producer.coordinated(body, 5)
            found = again.error_code, again.producer_id, again.producer_epoch
            right = 0, following.producer_id, following.epoch
            assert found == right, "the answer to a repeated end"
        transaction = following
    producer.check_committed()


@pytest.mark.slow
@drawn(size(4, 300))
def test_begin_behind_a_commit_waits_or_lets_the_producer_abort(draws):
    producer = Producer(draws)
    log = producer.orders
    transaction, process = producer.begin("shop"), producer.processes[1]
    identity = "shop", transaction.producer_id, transaction.epoch
    begin = AddPartitionsToTxnRequest([], *identity, [AddPartitionsToTxnTopic(log.topic, [log.index])])
    assert _error(producer.ask(1, begin, 3)) == 0, "the error of a begin"
    for _ in range(6):
        producer.append([log], transaction, 9)
        how = draws.choose("a commit and the next begin", ["prompt", "prompt", "slow markers", "other connection"])
        ends, begins = [], []
        process.slowest_sync_ms = 600 if how == "slow markers" else 2
        producer.send(1, EndTxnRequest(*identity, committed=True), 3, ends.append)
        producer.send(
            1, begin, 3, begins.append, **{"peer": producer.new_client()} if how == "other connection" else {}
        )
        producer.wait(lambda: ["a commit or a begin has no answer"] * (not ends or not begins))  # noqa: B023  # it ends here
        process.slowest_sync_ms = 2
        producer.await_markers(transaction, commit=True)
        transaction = Transaction(*identity, sequences=dict(transaction.sequences))
        refusal = ErrorCode.CONCURRENT_TRANSACTIONS
        allowed = {"prompt": [ErrorCode.NONE], "slow markers": [ErrorCode.NONE, refusal]}.get(how, [refusal])
        assert not ends[0].error_code, f"a commit and a begin ({how}) get {ends[0]} and {begins[0]}"
        error = _error(begins[0])
        assert error in allowed, f"a commit and a begin ({how}) get {ends[0]} and {begins[0]}"
        if error:
            producer.run(1300)
            aborted = producer.coordinated(EndTxnRequest(*identity, committed=False), 3).error_code
            right = 0 if how == "slow markers" else ErrorCode.INVALID_TXN_STATE
            assert aborted == right, f"the error of an abort after a refused begin ({how})"
            assert _error(producer.ask(1, begin, 3)) == 0, "the error of a begin"
    producer.check_committed()


@pytest.mark.parametrize("event", ["nothing", "abort", "election"])
@drawn(size(1, 100))
def test_request_in_slices_stops_with_its_transaction_or_its_epoch(event, draws):
    producer = Producer(draws)
    log = producer.orders
    transaction, partition, answers = producer.begin(event), producer.leading(log.topic), []
    assert partition is not None
    identity, end = (event, transaction.producer_id, transaction.epoch), partition.log_end_offset
    producer.ask(1, AddPartitionsToTxnRequest([], *identity, [AddPartitionsToTxnTopic(log.topic, [log.index])]), 3)
    fields = {"producer_id": identity[1], "producer_epoch": identity[2], "transactional": True}
    buffers = [memoryview(build([(None, b"")], timestamp=1, base_sequence=at, **fields)) for at in range(WIDE + 1)]
    # A small request without compression would be appended at once.
    buffers[0] = memoryview(bytearray(packed(buffers[0], parse(buffers[0]), Codec.lz4)[0]))
    for sent in (buffers[:-1], buffers[-1:]):
        topic = TopicProduceData(log.topic, partition_data=[PartitionProduceData(log.index, one) for one in sent])
        producer.processes[1].request(ProduceRequest(event, -1, 1000, [topic]), 9, answers.append)
        for buffer in sent:  # a server reads the next request into it
            buffer[:] = bytes(len(buffer))
        producer.run(1000, lambda: partition.log_end_offset > end)
    appended = partition.log_end_offset - end if event == "election" else WIDE + 1
    if event == "election":
        state = PartitionImage([1], [1], 1, partition.leader_epoch + 1, partition.partition_epoch + 1)
        producer.processes[1].step(lambda now: partition.update(state, now, frozenset()))
    if event != "abort":
        producer.run(1000, lambda: len(answers) == 2)
        found = partition.log_end_offset - end
        assert found == appended, f"the number of appended batches ({event})"
    producer.coordinated(EndTxnRequest(*identity, committed=False), 3)
    producer.run(200)
    state_at_rest = len(answers), producer.processes[1].node.kept_records.total, partition.last_stable_offset
    what = "the answers, the kept bytes and the last stable offset after an abort"
    assert state_at_rest == (2, 0, partition.log_end_offset), what
