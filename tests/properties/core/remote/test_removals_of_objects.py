"""The objects of a topic go after its deletion, or after it has switched tiered storage off.

* Only the objects from before that change go, and only those that a broker writes. A refused one holds up no other.
* A put that arrives late goes, too. The removal ends when it has found nothing for a day, and not earlier.
* Only the unfenced broker with the lowest id works, and only while it holds the claim.
"""

import pytest

from support.broker.metadata import FEATURES
from support.broker.runtime import FakeRuntime
from support.draws import drawn
from support.sizes import size
from tautolog.core.configs.definitions import Resource
from tautolog.core.configs.tiering import ENABLE
from tautolog.core.controller import remote_logs
from tautolog.core.metadata import records
from tautolog.core.remote import keys, restores
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.removals import Removals
from tautolog.core.runtime.node import Failure, FailureKind
from tautolog.core.runtime.store_calls import URL, Delete, StoreFailure
from tautolog.sim.object_store import Objects

HOUR_MS = 3_600_000
ID = bytes(range(16))
FOLDER = keys.topic_folder("cluster", "events", ID)


class Claim:
    may_write = True

    def confirming(self, _task):
        yield from ()


class Broker(FakeRuntime):
    """The removals of broker 2. The test plays its controller and its store."""

    def __init__(self, draws, *, deletes):
        super().__init__(draws, {URL: "s3://bucket"})
        self.draws, self.objects, self.refused = draws, Objects(), ""
        self.deletes, self.claim, self.callee, self.answer_ms = deletes, Claim(), self.decide, 5
        self.removals = Removals(
            self,
            self.metadata,
            ObjectStore(self, self.config),
            self.controller,
            claim=self.claim,
            node_id=2,
            cluster_id="cluster",
            interval_ms=lambda: 30_000,
            count=lambda _: None,
        )

    def call_store(self, request, then, timeout_ms):  # it always answers

        refused = isinstance(request, Delete) and self.refused in request.keys
        outcome = StoreFailure("a legal hold") if refused else self.objects.execute(request, page_size=7)
        self.after(5, lambda: then(outcome))

    def decide(self, call):
        changes = remote_logs.altered(self.metadata.image, call.body)
        self.commit(changes if isinstance(changes, list) else [])
        return Failure(FailureKind.RESET)  # the metadata has the outcome

    def commit(self, changes):
        self.metadata.apply(changes, self.metadata.end_offset + len(changes))
        self.removals.look()

    def expect(self, when, wanted, *, ended=False):
        differing = sorted(key.removeprefix(FOLDER) for key in self.objects.data.keys() ^ set(wanted))
        assert differing == [], f"{when}, the list of wrongly kept or deleted objects"
        assert (not self.metadata.image.remote_removals) == ended, f"{when}, the end of the removal"

    def give_up_topic(self):
        """Return the keys that must go, and those that must stay."""
        image, draws, epochs = self.metadata.image, self.draws, [0, 3]
        self.commit(
            [records.RegisterBrokerRecord(one, ID, 0, [], FEATURES, None, False, False, []) for one in (1, 2, 3)]
        )  # not fenced
        self.commit([records.TopicRecord("events", ID), records.ConfigRecord(Resource.TOPIC, "events", ENABLE, "true")])
        self.commit([records.PartitionRecord(at, ID, [2], [2], 2, epoch, 0) for at, epoch in enumerate(epochs)])
        topic, offset = image.topics["events"], self.metadata.end_offset
        off = [records.ConfigRecord(Resource.TOPIC, "events", ENABLE, "false")]
        self.commit([*off, *remote_logs.switched_off(topic, off, offset)])
        if self.deletes:
            self.commit([*remote_logs.deleted(image, [topic], self.metadata.end_offset), records.RemoveTopicRecord(ID)])

        def upload(index, epoch):
            return keys.index_key(f"{FOLDER}/{index}", keys.UploadName(0, epoch, draws.noise.uuid()))

        old = [*(upload(at, epoch) for at, epoch in enumerate(epochs)), keys.state_key(f"{FOLDER}/0", offset)]
        new = [*(upload(at, epoch + 1) for at, epoch in enumerate(epochs)), upload(2, 0), f"{FOLDER}/{restores.LIST}"]
        new.append(keys.state_key(f"{FOLDER}/0", offset + 1))
        others = [f"{FOLDER}/0/notes", f"{FOLDER}/notes", old[0].replace("/0/", "/saved/")]
        return (old + new, others) if self.deletes else (old, new + others)


@pytest.mark.parametrize("change", ["deleted", "switched off"])
@drawn(size(2, 100))
def test_only_the_objects_from_before_the_change_go(change, draws):
    broker = Broker(draws, deletes=change == "deleted")

    data = broker.objects.data
    garbage, kept = broker.give_up_topic()
    data.update(dict.fromkeys([*garbage, *kept], b""))
    broker.run(60_000)
    broker.expect("beside a broker with a lower id", [*garbage, *kept])
    broker.claim.may_write = False
    broker.commit([records.BrokerRegistrationChangeRecord(1, 0, fenced=1)])
    broker.run(60_000)
    broker.expect("without the claim", [*garbage, *kept])
    broker.claim.may_write, broker.refused = True, draws.choose("the object whose deletion is refused", garbage)
    broker.removals.look()
    broker.run(20_000)
    broker.expect("while one deletion is refused", [broker.refused, *kept])
    broker.refused = ""
    broker.run(60_000)
    other = records.RemoteRemovalRecord(bytes(16), "events", broker.metadata.end_offset)
    data[keys.state_key(keys.partition_folder("cluster", other.name, other.topic_id, 0), 0)] = b""
    broker.commit([other])
    broker.run(500)
    broker.expect("soon after a second removal", kept)
    broker.commit([other._replace(done=True)])
    broker.run(draws.choose("ms until a late put", [60_000, 20 * HOUR_MS]))
    data[draws.choose("the late put", garbage)] = b""
    broker.run(22 * HOUR_MS)
    broker.expect("22 hours after a late put", kept)
    broker.run(5 * HOUR_MS)
    broker.expect("27 hours after a late put", kept, ended=True)
