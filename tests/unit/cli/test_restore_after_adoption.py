"""A restore gives the records of one cluster, also if two with the same ids have written to the store."""

from contextlib import closing

import pytest

from support.command import command
from support.tiered.sites import INTERVAL_MS, Sites
from tautolog.cli import printing
from tautolog.client.remote_restore import description
from tautolog.core.remote.claims import READ_ONLY

pytestmark = pytest.mark.slow


@pytest.fixture
def sites(monkeypatch):
    monkeypatch.setattr(description, "PAUSE_S", 0)
    monkeypatch.setattr(printing, "problem", printing.line)
    with closing(Sites(1, has_conditions=True)) as made:
        yield made


def write(sites, site, count):
    site.write(count)
    sites.wait("the uploads", site.is_uploaded)
    sites.run(4 * INTERVAL_MS)


def adopt(sites, site):
    sites.wait("the report", lambda: READ_ONLY in site.problems())
    assert site.adopt() == 0
    sites.wait("the claim", site.holds_claim)


def diverged(sites):
    """Return a stopped original, and a cluster that continues from its older backup."""
    original = sites.add().start().create({"local.retention.bytes": "0"})
    write(sites, original, 5)
    backup = original.directories()
    write(sites, original, 12)
    original.kill()
    restored = sites.add().start(backup)
    adopt(sites, restored)
    write(sites, restored, 4)
    return original, restored


def segments_of(site):
    (replica,) = site.replicas().values()
    return replica.remote.segments


@pytest.fixture
def check(sites, tmp_path_factory, monkeypatch):
    """Return the exit code, the output and the segments of `restore --check`."""
    found, real = [], description.describe

    async def describe(*arguments, **options):
        found.append(await real(*arguments, **options))
        return found[-1]

    def run(*options):
        folder = tmp_path_factory.mktemp("store")
        for key, content in sites.store.data.items():
            (folder / key).parent.mkdir(parents=True, exist_ok=True)
            (folder / key).write_bytes(content)
        code, said = command("restore", "--remote-storage", folder, "events", "--check", *options)
        return code, said, found[-1].logs[0].segments if found else None

    monkeypatch.setattr(description, "describe", describe)
    return run


def test_restore_gives_the_records_of_the_cluster_that_has_the_store(sites, check):
    _, restored = diverged(sites)
    code, said, segments = check()
    assert (code, segments) == (0, segments_of(restored)), said
    assert "--foreign" in said


def test_records_that_the_backup_lacks_can_be_restored_and_the_original_can_return(sites, check):
    original, restored = diverged(sites)
    code, said, segments = check("--foreign")
    assert (code, "is complete" in said) == (0, False), said
    restored.kill()
    adopt(sites, original.start())
    assert segments == segments_of(original)
    write(sites, original, 2)
    assert check()[::2] == (0, segments_of(original))


def test_health_names_foreign_segments_until_their_objects_are_gone(sites):
    _, restored = diverged(sites)
    sites.run(40 * INTERVAL_MS)
    assert restored.problems() == {"remote-foreign-segments"}
    restored.delete_foreign()
    assert sites.run(2 * INTERVAL_MS, lambda: not restored.problems())
    assert restored.read(9).keys() == set(range(9))


def test_two_histories_are_an_error_until_a_cluster_has_named_the_foreign_one(sites, check):
    diverged(sites)
    for key in [key for key in sites.store.data if key.endswith(".foreign")]:
        del sites.store.data[key]
    code, said, _ = check()
    assert (code, "two segments of partition 0 have offset 4" in said) == (1, True), said
    code, said, _ = check("--foreign")
    assert (code, "has no foreign segments" in said) == (1, True), said
