"""A node loses its rights in the store for each reason that it should, for no other, and gets them back each time."""

from functools import partial

from support.draws import drawn
from support.sizes import size
from support.tiered.store_runtime import Fate
from support.tiered.tiered_broker import TOPIC, TieredBroker
from tautolog.core.controller.claims import WATCHED_INTERVALS
from tautolog.core.remote import claims
from tautolog.core.remote.claim_view import OVERDUE_MS
from tautolog.core.remote.place import Origin
from tautolog.core.remote.tasks import Task
from tautolog.core.remote.tiering import INTERVAL
from tautolog.core.runtime.store_calls import Get, NotFound, Swap

INTERVAL_MS = 1000
WATCHED_MS = WATCHED_INTERVALS * INTERVAL_MS
KINDS = {"reads": Get, "puts of the claim": Swap, "all requests": tuple}


class Broker(TieredBroker):
    shown = None
    """What a read finds in place of the claim. A controller whose puts succeed does not read."""

    def __init__(self, draws):
        super().__init__(draws.noise, {INTERVAL: INTERVAL_MS})
        self.draws = draws
        self.objects.has_conditions = draws.choose("the store has conditional puts", [True, True, False])
        self.run(3 * INTERVAL_MS)

    def execute(self, request):
        return (
            self.shown()
            if self.shown and isinstance(request, Get) and TOPIC not in request.key
            else super().execute(request)
        )

    def call_store(self, request, then, timeout_ms):
        assert not isinstance(request, Swap) or request.data == self._content(), (
            "a claim is put before its record is committed"
        )
        super().call_store(request, then, timeout_ms)

    def _content(self, ahead=0, **fields):
        record = self.metadata.image.store_claim
        return b"" if record is None else claims.content_of(record._replace(number=record.number + ahead, **fields))

    def expect(self, *kinds, may):
        assert self.view.may_write == may
        assert {*self.kinds()} - {"remote-storage-down"} == {
            *kinds
        }  # two short outages in a row can look like a long one

    def renew(self, within_ms=WATCHED_MS + 4 * INTERVAL_MS):
        """Stop right after the broker has seen a new claim."""
        covers = partial(self.view.covers, self.next_offset)
        self.run(within_ms, covers)
        assert covers(), f"after {within_ms} ms, the broker has no new claim; it reports {self.kinds()}"
        self.expect(may=True)

    def replace_the_claim(self):
        data, key, pick = self.objects.data, self.claim_key, self.draws.pick
        own = data.pop(key)
        others = {
            "nothing": None,
            "garbage": b"?",
            "a claim of a copy": self._content(pick([0, 1, 2]), token=bytes(16)),
            "an old claim of another holder": self._content(-2, holder=bytes(16)),
        }
        if (other := others[self.draws.choose("the store has", list(others))]) is not None:
            data[key] = other
        self.run(2 * INTERVAL_MS)
        self.claims.adopt(validate_only=True)
        self.run(INTERVAL_MS)
        self.expect(claims.READ_ONLY, may=False)
        assert data.get(key) == other
        if self.draws.choose("an operator", ["restores it", "adopts the store"]) == "restores it":
            data[key] = own
            self._watch()
        else:
            self.claims.adopt(validate_only=False)

    def let_the_store_fail(self):
        """An outage says nothing about the owner, but no object is removed without a read of the claim."""
        kind, confirmed = KINDS[self.draws.choose("for", list(KINDS))], []
        self.strike(kind, "", self.draws.choose("fate", [Fate.REFUSED, Fate.ANSWER_LOST]))
        task = Task(self, "a removal", lambda: True, partial(confirmed.append, None))
        task.start(self.view.confirming(task))
        self.run(2 * INTERVAL_MS)
        self.expect(may=True)
        assert bool(confirmed) == (kind is Swap), "whether a removal may begin"
        self.release()
        self.wait(lambda: ["a removal waits for the claim"] * (not confirmed))

    def _watch(self):
        before = dict(self.objects.data)
        self.run(WATCHED_MS - INTERVAL_MS // 2)
        assert self.objects.data == before, "a node uses the store before a running original could show itself"
        assert not self.view.may_write

    def restart(self):
        """A directory that has moved, or has only new numbers, is no copy."""
        place, number = self.place, self.next_offset
        moved = (
            place._replace(location=f"{place.location}/new"),
            place._replace(location=f"host{number}:/data", device=number),
        )
        self.place = self.draws.choose("place", [place, place._replace(inode=number, device=number), *moved])
        self.start()
        self._watch()

    def start_a_copy(self):
        """Only an operator ends this state, and no other controller."""
        original = self.place
        changed = {self.draws.choose("it differs in", ["inode", "volume", "device"]): self.next_offset}
        copy = original._replace(location=f"{original.location}/copy", **changed)
        for place, duration_ms in (
            (copy, INTERVAL_MS),
            (self.draws.pick([copy, original]), WATCHED_MS + INTERVAL_MS),
        ):
            self.place = place
            self.start()
            self.run(duration_ms)
            self.expect(claims.READ_ONLY, may=False)
        self.claims.adopt(validate_only=False)
        self.strike(Swap, "", Fate.ANSWER_LOST)  # so only the broker learns of the claim, as on each other node
        self.renew()
        self.release()
        assert not Origin(self, self.place).is_copy, "a directory counts as a copy after the adoption"

    def change_the_controller(self):
        """A new controller of a running cluster does not wait, and a needless adoption changes nothing."""
        offset = self.next_offset
        self.claims.adopt(validate_only=False)
        self.claims.step_down()
        self.run(2 * INTERVAL_MS)
        assert self.next_offset == offset, "the end of the metadata without a controller"
        self.claims.lead()
        self.renew(INTERVAL_MS)

    def read_from_another_store(self):
        old = self._content(-1)
        options = {
            "no claim": NotFound,
            "an old claim": lambda: old,
            "another holder": partial(self._content, 1, holder=bytes(16)),
        }
        self.shown = options[self.draws.choose("reads find", list(options))]
        self.run(2 * INTERVAL_MS)
        self.expect("remote-storage-not-shared", may=False)
        self.shown = None

    def let_the_store_run_ahead(self):
        """The metadata of a broker may lag for a while. If the store stays ahead, it has the claims of a copy."""
        self.shown = partial(self._content, 1)
        self.run(7 * INTERVAL_MS // 2)
        self.expect(may=True)
        if self.draws.choose("it lasts", [False, True]):
            self.run(3 * INTERVAL_MS)
            self.expect("remote-storage-not-shared", may=False)
        self.shown = None

    def let_an_old_put_arrive(self):
        """Without a condition, an old put can overwrite its successor."""
        old, caught_up, offset = self._content(), [], self.next_offset
        task = Task(self, "a comparison", lambda: True, partial(caught_up.append, None))
        task.start(self.view.catching_up(task))
        self.run(5 * INTERVAL_MS, lambda: caught_up)
        assert caught_up, "a broker does not wait for two claims to know that its metadata is new"
        assert self.next_offset >= offset + 2
        self.renew()
        self.objects.data[self.claim_key] = old
        if self.draws.choose(
            "the node restarts", [False, True]
        ):  # at a start, it is more likely an old copy of the store
            self.start()
            self.run(INTERVAL_MS)
            self.expect(claims.READ_ONLY, may=False)
            self.claims.adopt(validate_only=False)

    def delay_a_read(self):
        """A slow read returns the claim of its own time, which is no sign of another store."""
        self.strike(Get, "", Fate.HELD)
        self.run(2 * INTERVAL_MS, lambda: self.held)
        self.shown = partial(bytes, self._content())
        self.run(3 * INTERVAL_MS)
        self.release()
        self.run(2)
        self.shown = None
        self.expect(may=True)

    def delay_a_put(self):
        """A change is covered soon, but not before the store has a later claim."""
        self.strike(Swap, "", Fate.HELD)
        self.register(2)
        offset = self.next_offset
        self.run(INTERVAL_MS // 3)
        found = [self.view.covers(offset)]
        self.release()
        self.run(INTERVAL_MS // 2)
        assert [*found, self.view.covers(offset)] == [False, True], (
            "whether a change is covered before and after the put"
        )


@drawn(size(15, 500))
def test_node_changes_the_store_exactly_while_it_holds_the_claim(draws):
    broker = Broker(draws)
    events = [
        broker.replace_the_claim,
        broker.let_the_store_fail,
        broker.restart,
        broker.start_a_copy,
        broker.change_the_controller,
    ]
    events += [
        broker.read_from_another_store,
        broker.let_the_store_run_ahead,
        broker.let_an_old_put_arrive,
        broker.delay_a_read,
        broker.delay_a_put,
    ]
    broker.renew()
    for event in draws.steps(16, events):
        event()
        broker.renew()
    draws.step("no controller renews the claim")
    broker.claims.step_down()
    broker.run(OVERDUE_MS + INTERVAL_MS)
    assert broker.view.may_write
    assert broker.kinds() == ["remote-storage-down"]
