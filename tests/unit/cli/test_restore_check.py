"""`restore --check` calls a topic complete only if its objects show it."""

import re
import shutil

import pytest

from support.command import command
from support.tiered.tiered_cluster import TIERED, TOPIC, TieredCluster, value_of
from tautolog.cli import printing
from tautolog.client.remote_restore import description
from tautolog.core.remote.objects import decode_published, decode_state, encode_published, encode_state
from tautolog.sim import requests

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def objects():
    """Three partitions with three segments each."""
    world = TieredCluster()
    body = requests.create_topic(TOPIC, 3, TIERED, replication_factor=1, timeout_ms=5000)
    assert world.admin(body, 7).topics[0].error_code == 0
    for number in range(30):
        world.run(20)
        world.produce(1, TOPIC, number % 3, value_of(number))
    world.run(3000)
    return world.store.data


@pytest.fixture
def folder(objects, tmp_path, monkeypatch):
    monkeypatch.setattr(description, "PAUSE_S", 0)
    for key, content in objects.items():
        (tmp_path / key).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / key).write_bytes(content)
    return next(tmp_path.glob(f"*/{TOPIC}/*"))


def check(folder, *options):
    return command("restore", "--remote-storage", folder.parents[2], TOPIC, "--check", *options)


def remove(folder, *patterns):
    for path in [path for pattern in patterns for path in folder.glob(pattern)]:
        path.unlink()


def change_states(folder, **changes):
    for path in folder.rglob("state-*"):
        path.write_bytes(encode_state(decode_state(path.read_bytes())._replace(**changes)))


def assert_fails_with_advice_that_works(folder, text):
    code, said = check(folder)
    assert (code, text in said, "is complete" in said) == (1, True, False), said
    code, said = check(folder, *" ".join(re.findall(r"--offsets [\d:]+", said)).split())
    assert (code, "has all objects of the chosen offsets" in said) == (0, True), said


@pytest.mark.parametrize("end_offset", [9, -1])
def test_whole_topic_is_complete_also_with_the_states_of_earlier_releases(folder, end_offset):
    change_states(folder, end_offset=end_offset)
    assert all((b"end_offset" in path.read_bytes()) is (end_offset > 0) for path in folder.rglob("state-*"))
    code, said = check(folder)
    assert (code, said.count("offsets 0 to 8"), "is complete" in said) == (0, 3, True), said


@pytest.mark.parametrize(
    ("patterns", "text"),
    [
        (["2/*"], "lacks the state of partition 2,"),
        (["1/state-*", f"1/{0:020}-*", "2/*"], "lacks the state of partition 1, 2,"),
        (["*/state-*"], "lacks the state of partition 0, 1, 2,"),
        ([f"1/{6:020}-*"], "offsets 6 to 8 of partition 1 are missing"),
        ([f"1/{6:020}-*.published"], "offsets 6 to 8 of partition 1 are missing"),
        (["1/0*"], "offsets 0 to 8 of partition 1 are missing"),
    ],
)
def test_missing_objects_are_an_error(folder, patterns, text):
    remove(folder, *patterns)
    assert_fails_with_advice_that_works(folder, text)


@pytest.mark.parametrize(
    ("pattern", "text"),
    [
        (f"1/{6:020}-*.published", "from offset 6 of partition 1 are not marked"),
        ("1/0*", "offsets from 0 on of partition 1 are missing"),
    ],
)
def test_loss_is_noticed_without_the_end_in_the_state(folder, pattern, text):
    change_states(folder, end_offset=-1)
    remove(folder, pattern)
    assert_fails_with_advice_that_works(folder, text)


def test_upload_that_a_crash_has_ended_is_no_loss(folder):
    change_states(folder, end_offset=6)
    remove(folder, f"1/{6:020}-*.published", f"1/{6:020}-*.index")
    code, said = check(folder)
    assert (code, "partition 1: offsets 0 to 5" in said) == (0, True), said


def test_upload_that_a_running_cluster_finishes_is_no_loss(folder, monkeypatch):
    change_states(folder, end_offset=6)
    (mark,) = folder.glob(f"1/{6:020}-*.published")
    content, real = mark.read_bytes(), description.still_unmarked
    mark.unlink()
    monkeypatch.setattr(description, "still_unmarked", lambda *found: mark.write_bytes(content) and real(*found))
    code, said = check(folder)
    assert (code, "partition 1: offsets 0 to 5" in said) == (0, True), said


@pytest.mark.parametrize("name", ["20261226", "3", "00", "0.old"])
def test_copy_of_a_folder_is_no_partition(folder, name, monkeypatch):
    monkeypatch.setattr(printing, "problem", printing.line)
    shutil.copytree(folder / "0", folder / name)
    code, said = check(folder)
    assert (code, said.count("offsets 0 to 8"), f"of the topic: {name}" in said) == (0, 3, True), said


def test_huge_numbers_of_partitions_take_no_time(folder):
    shutil.copytree(folder / "0", folder / "20261226", ignore=shutil.ignore_patterns("state-*"))
    assert "lacks the state of partition 20261226," in check(folder)[1]
    assert "and 20261203 others" in check(folder, "--offsets", "20261226::")[1]
    change_states(folder, partitions=2**31 - 1)
    assert "and 2147483624 others" in check(folder)[1]


@pytest.mark.parametrize(
    "changes",
    [{"partitions": "3"}, {"partitions": 2**40}, {"replication_factor": 0}, {"configs": []}, {"start_offset": None}],
    ids=str,
)
def test_state_is_input(folder, changes):
    change_states(folder, **changes)
    code, said = check(folder)
    assert (code, "is damaged" in said) == (1, True), said


@pytest.mark.parametrize(
    "changes",
    [
        {"parts": 0},
        {"parts": 1},
        {"parts": 2**31 - 1},
        {"size_bytes": 1},
        {"end_offset": 99},
        {"epochs": []},
        {"base_offset": 5},
    ],
    ids=str,
)
def test_mark_is_input(folder, changes):
    (mark,) = folder.glob(f"1/{6:020}-*.published")
    mark.write_bytes(encode_published(decode_published(mark.read_bytes())._replace(**changes)))
    code, said = check(folder)
    assert (code, "is damaged" in said) == (1, True), said
