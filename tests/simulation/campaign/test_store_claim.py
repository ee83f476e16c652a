"""A cluster changes only a store whose claim it holds, and deletes a segment only if its own store has the copy."""

from contextlib import closing

import pytest

from support.tiered.sites import INTERVAL_MS, Sites
from tautolog.core.controller.claims import WATCHED_INTERVALS
from tautolog.core.remote import keys
from tautolog.core.remote.claims import READ_ONLY
from tautolog.core.remote.tasks import LONGEST_BACKOFF_MS
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.store_calls import Delete, Get, ListObjects, Put, Swap
from tautolog.sim import requests
from tautolog.sim.object_store import Objects, StoreTrouble

pytestmark = pytest.mark.slow

WATCH_MS = WATCHED_INTERVALS * INTERVAL_MS
NOT_SHARED = "remote-storage-not-shared"


@pytest.fixture
def sites(request):
    with closing(Sites(1, has_conditions=getattr(request, "param", True))) as made:
        yield made


def filled(sites, brokers=1, local_bytes=0):
    site = sites.add(brokers).start().create({"local.retention.bytes": str(local_bytes)})
    site.write(5)
    sites.wait("the uploads", site.is_uploaded)
    sites.run(INTERVAL_MS)
    return site


def starts(site):
    return [replica.log.start_offset for replica in site.replicas().values()]


def writes_of(site):
    sent = []
    site.world.store.on_request.append(
        lambda _, request: isinstance(request, Put | Swap | Delete) and sent.append(request)
    )
    return sent


def assert_works(sites, site):
    site.write(3)
    end = max(site.written) + 1
    sites.wait("a green cluster", lambda: site.is_uploaded() and not site.problems() and min(starts(site)) >= end - 2)
    assert site.read(end) == site.written


@pytest.mark.parametrize("sites", [True, False], indirect=True, ids=["conditional", "unconditional"])
def test_copy_with_the_current_claim_changes_nothing_beside_its_original(sites):
    original = filled(sites)
    original.refuses = lambda request: isinstance(request, Put) and request.key.endswith(".index")
    copied = original.directories()
    original.write(2)
    copy = sites.add()
    sent = writes_of(copy)
    copy.start(copied).write(4)
    copy.delete_topic()
    sites.run(2 * WATCH_MS)
    assert (sent, copy.problems()) == ([], {READ_ONLY})
    original.refuses = lambda _request: False
    assert_works(sites, original)


def test_copy_of_the_files_does_not_take_the_store_of_a_stopped_original(sites):
    original = filled(sites)
    original.kill()
    copy = sites.add(inode=2)
    sent = writes_of(copy)
    copy.start(original.directories()).delete_topic()
    sites.run(2 * WATCH_MS)
    assert (sent, copy.problems()) == ([], {READ_ONLY})
    assert_works(sites, original.start())


def test_moved_directory_needs_one_adoption_only(sites):
    old = filled(sites)
    old.kill()
    moved = sites.add(inode=2).start(old.directories())
    moved.written = old.written
    sites.wait("the report", moved.problems)
    assert moved.adopt() == 0
    sites.wait("the claim", moved.holds_claim)
    moved.kill()
    assert_works(sites, moved.start())


def test_original_that_loses_the_store_to_an_image_has_all_records_and_can_adopt_it(sites):
    original = filled(sites)
    copied = original.directories()
    original.refuses = lambda request: isinstance(request, Swap) or "published" in getattr(request, "key", "")
    original.write(4)
    sites.run(INTERVAL_MS)
    original.kill()
    original.refuses = lambda _request: False
    copy = sites.add().start(copied)
    sites.wait("the copy wins", copy.holds_claim)
    sites.run(INTERVAL_MS)
    original.start()
    sites.wait("the report", lambda: READ_ONLY in original.problems())
    assert original.adopt() == 0
    sites.wait("the change", lambda: original.holds_claim() and READ_ONLY in copy.problems())
    sites.run(2 * INTERVAL_MS)
    assert original.read(9) == original.written


def adopt(sites, site):
    sites.wait("the report", lambda: READ_ONLY in site.problems())
    assert site.adopt() == 0
    sites.wait("the claim", site.holds_claim)
    sites.run(4 * INTERVAL_MS)


def is_mark(request):
    return isinstance(request, Put) and request.key.endswith(keys.PUBLISHED)


def test_original_keeps_the_segments_that_an_adopting_backup_takes_for_garbage(sites):
    original = filled(sites)
    backup = original.directories()
    original.refuses = is_mark
    original.write(6)
    sites.run(4 * INTERVAL_MS)
    original.kill()
    original.refuses = lambda _request: False
    restored = sites.add().start(backup)
    adopt(sites, restored)
    restored.kill()
    adopt(sites, original.start())
    assert original.read(11) == original.written


def test_original_that_cannot_read_its_claim_keeps_its_segments(sites):
    """An image wins the store. It lists the uploads before their marks come, and deletes them afterwards."""

    def is_for_claim(request):
        return isinstance(request, Get | Swap) and "=claim" in request.key

    original = filled(sites)
    copied = original.directories()
    original.refuses = lambda request: is_for_claim(request) or is_mark(request)
    original.write(4)
    sites.run(INTERVAL_MS)
    copy = sites.add()
    copy.refuses = lambda request: isinstance(request, Delete)
    copy.start(copied)
    sites.wait("the copy wins", copy.holds_claim)
    sites.run(4 * INTERVAL_MS)
    original.refuses = is_for_claim
    sites.run(2 * LONGEST_BACKOFF_MS)
    copy.refuses = lambda _request: False
    sites.run(LONGEST_BACKOFF_MS)
    ((process, replica),) = original.replicas().items()
    assert min(one.base_offset for one in original.lacking(process, replica)) >= replica.log.start_offset


def test_segment_stays_if_the_store_changes_hands_during_its_check(sites):
    """The new holder may have listed the upload before its mark came."""
    site = filled(sites)
    before, claim = starts(site), next(key for key in sites.store.data if "=claim" in key)

    def take_store(_host, request):
        if isinstance(request, ListObjects) and request.after:
            sites.store.data[claim] = b"of another cluster"

    site.world.store.on_request.append(take_store)
    site.write(2)
    sites.wait("the report", lambda: READ_ONLY in site.problems())
    assert starts(site) == before


def test_lost_mark_keeps_its_segment_only_until_the_leader_has_written_it_again(sites):
    site = filled(sites, local_bytes=3000)
    sites.run(70 * INTERVAL_MS)  # the pauses between the sweeps are long now
    del sites.store.data[mark := min(key for key in sites.store.data if key.endswith(keys.PUBLISHED))]
    site.write(6)
    assert sites.run(15_000, lambda: starts(site) > [0])
    assert mark in sites.store.data


def test_copy_from_before_the_first_claim_finds_that_of_its_original(sites):
    original = sites.add().start()
    original.refuses = lambda _request: True
    original.create_unclaimed({"local.retention.bytes": "0"})
    copied = original.directories()
    original.refuses = lambda _request: False
    sites.wait("the claim", original.holds_claim)
    copy = sites.add().start(copied)
    sites.run(INTERVAL_MS)
    assert copy.problems() == {READ_ONLY}
    assert_works(sites, original)


def test_copy_from_before_the_first_claim_finds_it_after_the_deletion_of_its_oldest_topic(sites):
    original = sites.add().start()
    original.ask(requests.create_topic("oldest", 1), 7)
    original.refuses = lambda _request: True
    original.create_unclaimed({"local.retention.bytes": "0"})
    copied = original.directories()
    original.refuses = lambda _request: False
    assert_works(sites, original)
    copy = sites.add()
    copy.refuses = lambda _request: True
    copy.start(copied).ask(requests.delete_topic("oldest"), 6)
    copy.delete_topic()
    copy.refuses = lambda _request: False
    sites.run(4 * WATCH_MS)
    assert [original.lacking(*replica) for replica in original.replicas().items()] == [[]]
    assert copy.problems() == {READ_ONLY}


@pytest.mark.parametrize(
    "trouble", [{"unanswered": 1_000_000}, {"refused": 1_000_000}, {"late": 1_000_000, "late_ms": 2500}]
)
def test_crash_around_a_renewal_needs_no_operator_and_nothing_goes_before_the_next(sites, trouble):
    site = filled(sites)
    site.world.store.troubles.append(StoreTrouble(**trouble))
    site.write(2)
    sites.run(INTERVAL_MS + 100)
    site.kill()
    site.world.store.troubles.clear()
    sent, before = writes_of(site), starts(site.start())
    sites.run(WATCH_MS // 2)
    assert (sent, starts(site)) == ([], before)
    assert_works(sites, site)
    assert isinstance(sent[0], Swap)


def test_brokers_with_their_own_stores_say_so_and_keep_their_segments(sites):
    site = sites.add(3).start()
    site.world.store.elsewhere = {process.host: Objects() for process in site.cluster.brokers}
    site.create({"local.retention.bytes": "0"}).write(7)
    sites.run(3 * INTERVAL_MS)
    others = [one for one in site.cluster.brokers if one.node.quorum.leader is None]
    for process in others:
        assert NOT_SHARED in [problem.kind for problem in process.node.problems.now()]
        assert site.replicas()[process].log.start_offset == 0
    (first,) = set(site.cluster.brokers) - set(others)
    first.kill()
    sites.wait("another leader", lambda: site.cluster.serving("events", 0) in others)
    assert site.read(7) == site.written


def test_segment_stays_while_the_store_lacks_its_copy(sites):
    site = filled(sites, local_bytes=3000)
    (replica,) = site.replicas().values()
    content = sites.store.data.pop(key := site.keys(replica, replica.remote.segments[1])[0])
    site.write(12)
    sites.run(2 * INTERVAL_MS)
    assert (starts(site), site.problems()) == ([2], {"remote-data-missing"})
    assert site.read(17) == site.written
    sites.store.data[key] = content
    sites.wait("the end of the problem", lambda: starts(site) > [4] and not site.problems())


def test_lost_claim_is_reported_until_an_adoption(sites):
    site = filled(sites)
    del sites.store.data[next(key for key in sites.store.data if "=claim" in key)]
    sites.wait("the report", lambda: site.problems() == {READ_ONLY})
    assert site.adopt() == 0
    assert_works(sites, site)


def test_idle_cluster_writes_one_record_in_an_interval_and_none_without_tiered_topics(sites):
    site = sites.add().start()
    metadata = site.cluster.brokers[0].node.metadata
    sites.run(1000)
    before = metadata.end_offset
    sites.run(4 * INTERVAL_MS)
    assert (metadata.end_offset, sites.store.data) == (before, {})
    site.create({})
    sites.run(1000)
    before = metadata.end_offset
    sites.run(10 * INTERVAL_MS)
    assert 7 <= metadata.end_offset - before <= 10


@pytest.mark.parametrize(
    ("protection", "test"),
    [
        (Protection.REMOTE_CLAIM_BEFORE_REMOVAL, test_copy_of_the_files_does_not_take_the_store_of_a_stopped_original),
        (Protection.REMOTE_CLAIM_BEFORE_DELETE, test_original_that_cannot_read_its_claim_keeps_its_segments),
        (Protection.REMOTE_CHECK_BEFORE_DELETE, test_segment_stays_while_the_store_lacks_its_copy),
    ],
)
def test_known_bug_returns_without_its_protection(sites, protection, test):
    """No seed has two clusters or loses an object, so no plan shows these bugs."""
    sites.without = frozenset([protection])
    with pytest.raises(AssertionError, match=r"^assert "):  # a comparison, and not a wait
        test(sites)
