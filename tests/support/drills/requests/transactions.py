"""The drill of a busy transactional producer: it begins each transaction right behind the last, and uses up its epochs.

* With the first protocol, a begin behind a commit on the same connection waits for the markers. If it is refused, the producer may abort.
* With the second one, an end whose answer is lost can be repeated, also when it has given the producer a new id.
* A request that is appended in slices is not overtaken, and stops when its transaction or its leader epoch ends.
* A replaced producer is fenced, and a consumer gets exactly the committed transactions.
"""

from __future__ import annotations

from typing import Any, Final

from support.drills.expecting import expect, fail
from support.drills.requests.known import KnownCluster, KnownLog, Transaction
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
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_WIDE: Final = 20


class TransactionDrill(KnownCluster):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._has_new_epochs = stream.below(2)
        super().__init__(stream, {})
        self.limits = NodeLimits(
            highest_producer_epoch=2,
            producer_id_block=stream.pick([1, 1000]),
            slice_cost=150,
            wide_produce_batches=4,
            produce_batches_at_once=1,
        )
        self.processes[1].slowest_sync_ms = 2

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops a broker."""
        self.start()
        (log,) = self.known("orders")
        if self._has_new_epochs:
            self._with_new_epochs(log)
        else:
            self._in_one_epoch(log)
        part, _ = self.read(log.topic, log.index, 0, isolation_level=1)
        log.check_part(FetchPartition(partition_max_bytes=1 << 20), part, committed=True, is_first=True)
        for event in self.stream.some(["nothing", "abort", "election"], 500_000):
            self._in_slices(log, event)

    def _in_slices(self, log: KnownLog, event: str) -> None:
        transaction, partition, answers = self.begin(event), self.leading(log.topic), list[Any]()
        assert partition is not None
        identity, end = (event, transaction.producer_id, transaction.epoch), partition.log_end_offset
        self.ask(1, AddPartitionsToTxnRequest([], *identity, [AddPartitionsToTxnTopic(log.topic, [log.index])]), 3)
        producer: Any = {"producer_id": identity[1], "producer_epoch": identity[2], "transactional": True}
        buffers = [
            memoryview(build([(None, b"")], timestamp=1, base_sequence=at, **producer)) for at in range(_WIDE + 1)
        ]
        # A small request without compression would be appended at once.
        buffers[0] = memoryview(bytearray(packed(buffers[0], parse(buffers[0]), Codec.lz4)[0]))
        for sent in (buffers[:-1], buffers[-1:]):
            topic = TopicProduceData(log.topic, partition_data=[PartitionProduceData(log.index, one) for one in sent])
            self.processes[1].request(ProduceRequest(event, -1, 1000, [topic]), 9, answers.append)
            for buffer in sent:  # a server reads the next request into it
                buffer[:] = bytes(len(buffer))
            self.run(1000, lambda: partition.log_end_offset > end)
        appended = partition.log_end_offset - end if event == "election" else _WIDE + 1
        if event == "election":
            state = PartitionImage([1], [1], 1, partition.leader_epoch + 1, partition.partition_epoch + 1)
            self.processes[1].step(lambda now: partition.update(state, now, frozenset()))
        if event != "abort":
            self.run(1000, lambda: len(answers) == 2)
            found = partition.log_end_offset - end
            expect(f"the number of appended batches ({event})", found, appended, Guarantee.ATOMIC_TRANSACTIONS)
        self.coordinated(EndTxnRequest(*identity, committed=False), 3)
        self.run(200)
        state_at_rest = len(answers), self.processes[1].node.kept_records.total, partition.last_stable_offset
        what = "the answers, the kept bytes and the last stable offset after an abort"
        expect(what, state_at_rest, (2, 0, partition.log_end_offset), Guarantee.ATOMIC_TRANSACTIONS)

    def _with_new_epochs(self, log: KnownLog) -> None:
        stream, transaction = self.stream, self.begin("shop")
        for _ in range(8):
            self.append([log], transaction)
            commit = stream.below(2) == 0
            body = EndTxnRequest("shop", transaction.producer_id, transaction.epoch, commit)
            if stream.below(4) == 0:
                following = self.begin("shop")
                self.await_markers(transaction, commit=False)
                body.committed = True
                if not self.coordinated(body, 5).error_code:
                    fail("a producer that was replaced commits its transaction", Guarantee.FENCED_PRODUCER)
            else:
                following = self.finish(transaction, commit=commit)
                again = self.coordinated(body, 5)
                found = again.error_code, again.producer_id, again.producer_epoch
                right = 0, following.producer_id, following.epoch
                expect("the answer to a repeated end", found, right, Guarantee.NO_FATAL_ERRORS)
            transaction = following

    def _in_one_epoch(self, log: KnownLog) -> None:
        stream, transaction, process = self.stream, self.begin("shop"), self.processes[1]
        identity = "shop", transaction.producer_id, transaction.epoch
        begin = AddPartitionsToTxnRequest([], *identity, [AddPartitionsToTxnTopic(log.topic, [log.index])])
        expect("the error of a begin", _error(self.ask(1, begin, 3)), 0, Guarantee.NO_FATAL_ERRORS)
        for _ in range(6):
            self.append([log], transaction, 9)
            how = stream.pick(["prompt", "prompt", "slow markers", "other connection"])
            ends, begins = list[Any](), list[Any]()
            process.slowest_sync_ms = 600 if how == "slow markers" else 2
            self.send(1, EndTxnRequest(*identity, committed=True), 3, ends.append)
            self.send(1, begin, 3, begins.append, **{"peer": self.new_client()} if how == "other connection" else {})
            self.wait(lambda: ["a commit or a begin has no answer"] * (not ends or not begins))  # noqa: B023  # it ends here
            process.slowest_sync_ms = 2
            self.await_markers(transaction, commit=True)
            transaction = Transaction(*identity, sequences=dict(transaction.sequences))
            refusal = ErrorCode.CONCURRENT_TRANSACTIONS
            allowed = {"prompt": [ErrorCode.NONE], "slow markers": [ErrorCode.NONE, refusal]}.get(how, [refusal])
            if ends[0].error_code or (error := _error(begins[0])) not in allowed:
                fail(f"a commit and a begin ({how}) get {ends[0]} and {begins[0]}", Guarantee.NO_FATAL_ERRORS)
            if error:
                self.run(1300)
                aborted = self.coordinated(EndTxnRequest(*identity, committed=False), 3).error_code
                right = 0 if how == "slow markers" else ErrorCode.INVALID_TXN_STATE
                expect(
                    f"the error of an abort after a refused begin ({how})", aborted, right, Guarantee.NO_FATAL_ERRORS
                )
                expect("the error of a begin", _error(self.ask(1, begin, 3)), 0, Guarantee.NO_FATAL_ERRORS)


def _error(answer: Any) -> int:
    return int(answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)
