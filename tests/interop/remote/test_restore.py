"""`tautolog restore --remote-storage`, from the store of a real broker into another one."""

import re
import shutil

import pytest

from support.command import command
from support.forking import Served
from support.served import TIMEOUT_S, wait_for
from support.sizes import every, matrix, size
from support.tiered.tiered_topics import (
    SETTINGS,
    TOPIC,
    ask,
    assert_has,
    await_upload,
    create,
    described,
    partition,
    problems,
    producer_of,
    read,
    value_of,
    write,
)
from tautolog.client.errors import Failed
from tautolog.client.remote_restore.bucket import Bucket
from tautolog.core.remote import keys
from tautolog.core.remote.objects import decode_state, encode_state


@pytest.fixture(scope="module")
def _lost(tmp_path_factory):
    folder = tmp_path_factory.mktemp("lost")
    with Served(folder, SETTINGS | {"cluster.id": "old"}, arguments=["--remote-storage", str(folder / "store")]) as old:
        create(old, {"retention.ms": -1, "max.message.bytes": 900_000}, partitions=2)
        write(old, range(600))
        await_upload(old, 600)
        wait_for(lambda: len(list(folder.glob("store/old/*/*/0/*.published"))) >= 5)
        old.kill()
    for index in folder.glob("store/old/*/*/0/*.index"):  # the kill may have come before a mark
        if not index.with_suffix(".published").exists():
            index.unlink()
    return folder / "store"


@pytest.fixture
def lost(_lost, tmp_path):
    """The store of a cluster that is gone. The first partition of its topic has at least five segments, and the second one has none."""
    return shutil.copytree(_lost, tmp_path / "lost", ignore=shutil.ignore_patterns(".uploads"))


@pytest.fixture(scope="module")
def new(tmp_path_factory):
    folder = tmp_path_factory.mktemp("new")
    with Served(folder, SETTINGS, arguments=["--remote-storage", str(folder / "store")]) as served:
        yield served


def restore(served, store, *options):
    return command("restore", "--remote-storage", store, TOPIC, "--bootstrap", served.bootstrap, *options)


def offsets_in(said):
    first, last = re.match(r"partition 0: offsets (\d+) to (\d+)\n", said).groups()
    return range(int(first), int(last) + 1)


def files_of(store, suffix):
    return sorted(store.glob(f"*/{TOPIC}/*/0/*.{suffix}"))


def base_of(path):
    return int(path.name[:20])


def test_topic_comes_back_with_its_offsets_and_configs_and_needs_the_old_store_no_more(new, lost):
    before = {path: path.read_bytes() for path in lost.rglob("*") if path.is_file()}
    code, said = restore(new, lost, "--config", "retention.bytes=1000000000")
    assert (code, said.splitlines()[1]) == (0, "partition 1: no records"), said
    assert {path: path.read_bytes() for path in lost.rglob("*") if path.is_file()} == before
    shutil.rmtree(lost)
    numbers = offsets_in(said)
    assert (numbers.start, numbers.stop >= 400) == (0, True)
    topic = described(new)
    assert [(row["start"], row["end"]) for row in topic["partitions"]] == [(0, numbers.stop), (0, 0)]
    assert [topic["configs"][name]["value"] for name in ("max.message.bytes", "retention.bytes")] == [
        "900000",
        "1000000000",
    ]
    write(new, range(numbers.stop, 900))  # its producer has the id of an old one
    await_upload(new, 900)
    assert_has(new, range(900))
    assert problems(new) == set()
    assert not list(new.folder.glob("store/**/restore.*"))
    assert "is complete" in restore(new, new.folder / "store", "--check")[1]
    assert "already exists" in restore(new, new.folder / "store")[1]


def test_expired_records_need_a_chosen_retention(new, lost):
    for path in lost.rglob("state-*"):
        state = decode_state(path.read_bytes())
        path.write_bytes(encode_state(state._replace(configs=state.configs | {"retention.ms": "1"})))
    code, said = restore(new, lost, "--topic", "expired")
    assert (code, said.endswith("--config retention.ms=-1")) == (64, True), said
    assert restore(new, lost, "--topic", "expired", "--config", "retention.ms=-1")[0] == 0


@pytest.mark.parametrize("step", every(2, ["put", "delete"]))
def test_interrupted_restore_continues(new, lost, monkeypatch, step):
    """It ends during the copy, or after the topic is created."""
    name, puts, real = f"again-{step}", [], Bucket.put

    async def put(bucket, key, data):
        if (
            step == "put"
            and not puts.count("ended")
            and key.endswith(".published")
            and any(k.endswith(".published") for k in puts)
        ):
            puts.append("ended")
            raise Failed("interrupted")
        if key.endswith(".published"):  # one after the other
            puts.append(key)
        await real(bucket, key, data)
        puts.append(key)

    async def delete(*_):
        raise Failed("interrupted")

    monkeypatch.setattr(Bucket, "put", put)
    with monkeypatch.context() as patch:
        patch.setattr(Bucket, "delete", delete)
        assert restore(new, lost, "--topic", name) == (1, "interrupted")
    assert (name in ask(new, "topic", "list")) is (step == "delete")
    wait_for(lambda: list(new.folder.glob(f"store/*/{name}/*/0/*.published")))
    puts.clear()
    puts.append("ended")
    code, said = restore(new, lost, "--topic", name)
    assert code == 0, said
    assert sum(key.endswith(".index") for key in puts) < len(files_of(lost, "published"))
    assert len(list(new.folder.glob(f"store/*/{name}/*"))) == 1
    assert_has(new, offsets_in(said), topic=name)


@pytest.mark.parametrize(("suffix", "harm"), matrix(["data", "index", "published"], ["damaged", "missing"]))
def test_lost_object_is_an_error_that_names_both_sides(new, lost, suffix, harm):
    path, following = files_of(lost, suffix)[2:4]
    if harm == "missing":
        path.unlink()
    else:
        content = path.read_bytes()
        path.write_bytes(content[:30] + bytes([content[30] ^ 1]) + content[31:])
    sides = [f"0::{base_of(path)}", f"0:{base_of(following)}:"]
    for options in (["--check"], ["--topic", "never"]):
        code, said = restore(new, lost, *options)
        assert (code, harm in said, re.findall(r"--offsets ([\d:]+)", said)) == (1, True, sides), said
    assert "never" not in ask(new, "topic", "list")
    before, after = (offsets_in(restore(new, lost, "--check", "--offsets", side)[1]) for side in sides)
    assert (before, after.start) == (range(base_of(path)), base_of(following))


def test_restore_follows_the_retention_of_a_cluster_that_still_runs(new, lost, monkeypatch):
    start, real = base_of(files_of(lost, "published")[1]), Bucket.get
    expired = list(files_of(lost, "published")[0].parent.glob(f"{0:020}-*"))

    async def get(bucket, key, *size):
        if key.endswith(".data") and expired:
            state = files_of(lost, "json")[-1]
            state.write_bytes(encode_state(decode_state(state.read_bytes())._replace(start_offset=start)))
            while expired:
                expired.pop().unlink()
        return await real(bucket, key, *size)

    monkeypatch.setattr(Bucket, "get", get)
    code, said = restore(new, lost, "--topic", "moving")
    assert (code, partition(new, "moving")["start"]) == (0, start), said


def test_description_that_its_cluster_has_replaced_is_read_again_for_its_partition_alone(new, lost, monkeypatch):
    """With hundreds of partitions, some description is always replaced between the list of the topic and its read."""
    real = Bucket.objects

    async def objects(bucket, folder):
        found = await real(bucket, folder)
        if not folder.endswith("/0"):
            state = files_of(lost, "json")[-1]
            state.rename(lost / keys.state_key(str(state.parent.relative_to(lost)), keys.state_of(str(state)) + 1))
        return found

    monkeypatch.setattr(Bucket, "objects", objects)
    code, said = restore(new, lost, "--check")
    assert (code, "partition 0: offsets 0 to" in said) == (0, True), said


def test_first_segment_that_is_missing_is_no_retention(new, lost):
    files_of(lost, "published")[0].unlink()
    assert "offsets 0 to" in restore(new, lost, "--check")[1]
    code, said = restore(new, lost, "--offsets", "0:205:", "--topic", "later", "--config", "retention.ms=100000000")
    assert (code, partition(new, "later")["start"]) == (0, 205)
    assert_has(new, offsets_in(said), topic="later")


def test_several_topics_with_one_name_need_a_choice(new, lost):
    (folder,) = lost.glob(f"old/{TOPIC}/*")
    shutil.copytree(folder, folder.with_name("ab" * 16))
    shutil.copytree(folder, lost / "other" / TOPIC / folder.name)
    for options, choices in (([], 3), (["--source", "old"], 2), (["--source", "mistyped"], 3)):
        code, said = restore(new, lost, "--check", *options)
        assert (code, said.count("--source ")) == (64, choices), said
    for source in ("other", f"old/{'ab' * 16}"):
        assert restore(new, lost, "--check", "--source", source)[0] == 0


@pytest.mark.parametrize(
    ("options", "code", "text"),
    [
        (["--offsets", "0:9:1"], 64, "PARTITION:START:END"),
        (["--offsets", "7::"], 64, "no partition 7"),
        (["--topic", "a/b"], 64, "a/b"),
        (["--topic", "bad", "--replication-factor", 2], 1, "only 1 broker"),
        (["--topic", "bad", "--delete-config", "remote.storage.enable"], 1, "needs remote.storage.enable=true"),
        (["--topic", "bad", "--config", "cleanup.policy=compact"], 1, "cleanup.policy"),
    ],
)
def test_wrong_option_is_refused_before_the_copy(new, lost, options, code, text):
    found, said = restore(new, lost, *options)
    assert (found, text in said) == (code, True), said
    assert not list(new.folder.glob("store/*/bad"))


def test_smaller_cluster_names_the_option(new, lost):
    for path in lost.rglob("state-*"):
        path.write_bytes(encode_state(decode_state(path.read_bytes())._replace(replication_factor=3)))
    code, said = restore(new, lost, "--topic", "smaller")
    assert (code, said.endswith("fewer than 3 replicas with --replication-factor")) == (1, True), said
    assert restore(new, lost, "--topic", "smaller", "--replication-factor", 1)[0] == 0


def test_topic_without_any_state_is_restored_on_request(new, lost):
    for path in list(lost.rglob("state-*")):
        path.unlink()
    code, said = restore(new, lost, "--topic", "stateless", "--offsets", "0::")
    assert code == 0, said
    assert_has(new, offsets_in(said), topic="stateless")


def test_cluster_needs_a_store_and_the_store_needs_the_topic(broker, lost):
    assert "start its brokers with --remote-storage" in restore(broker, lost)[1]
    code, text = restore(broker, lost / "old")
    assert code == 1
    assert f"{lost / 'old'} has no topic {TOPIC}" in text


@pytest.mark.parametrize("url", size(["directory"], ["directory", "s3"]), indirect=True)
def test_transactions_keep_their_results_beside_a_cluster_that_still_runs(serve, url):
    """The abort marker of the last transaction is not in the store. Both clusters use one prefix."""
    old, new = (serve(SETTINGS, arguments=["--remote-storage", url]) for _ in range(2))
    create(old)
    producer = producer_of(old, transactional_id="a", batch_num_messages=20)
    producer.init_transactions(TIMEOUT_S)
    for word, end in ((b"kept", producer.commit_transaction), (b"aborted", producer.abort_transaction)) * 2:
        producer.begin_transaction()
        for number in range(150):
            producer.produce(TOPIC, value_of(number, word))
        producer.flush(TIMEOUT_S)
        end(TIMEOUT_S)
    wait_for(lambda: re.search(r"to (4[6-9]|5\d)\d\n", restore(old, url, "--check")[1]))
    code, said = restore(new, url)
    assert (code, 453 < offsets_in(said).stop < 603) == (0, True), said
    assert len(list(read(old, 0, 452))) == 300
    ask(old, "topic", "delete", TOPIC)
    wait_for(lambda: restore(new, url, "--check")[0] == 0)  # only one topic is left
    producer = producer_of(new, transactional_id="b")  # it gets the producer id of the aborted transaction
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    producer.produce(TOPIC, b"new")
    producer.commit_transaction(TIMEOUT_S)
    values = [value for _, value in read(new, 0, offsets_in(said).stop + 1)]
    assert values == [value_of(number, b"kept") for number in range(150)] * 2 + [b"new"]


def test_restored_topic_gets_three_replicas_in_sync_and_outlives_its_leader(serve, s3, lost):
    """From a directory into S3."""
    new = serve(SETTINGS, brokers=3, arguments=["--remote-storage", s3.url])
    code, said = restore(new, lost, "--replication-factor", 3)
    assert code == 0, said
    write(new, range(offsets_in(said).stop, 700))
    assert len(partition(new)["isr"]) == 3
    new.kill(partition(new)["leader"])
    write(new, range(700, 900))
    assert_has(new, range(900))
