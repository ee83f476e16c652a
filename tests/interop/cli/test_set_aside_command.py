"""`tautolog cluster set-aside`: an operator follows the advice of `cluster health` after a start has cut a damaged log."""

import json
import shutil

from support.command import command
from support.forking import Served
from tautolog.client.connection import Connection
from tautolog.core.log.corruption import aside
from tautolog.net.disk.storage import FileStorage
from tautolog.protocol.messages import api_keys
from tautolog.protocol.records.batch import assign, parse
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.record import build


def record(value, producer_id=-1):
    header = {"producer_id": producer_id, "producer_epoch": 0, "transactional": True} if producer_id >= 0 else {}
    return build([(b"key", value)], timestamp=1, **header)


def marker(kind, producer_id):
    return build_end_marker(EndMarker(kind, 0), timestamp=1, producer_id=producer_id, producer_epoch=0)


def set_aside(data, topic, *batches):
    """Write what a cut at offset 10 leaves."""
    storage, folder = FileStorage(data), f"{topic}-1@{'A' * 22}-aside1"
    for offset, batch in enumerate(batches, 10):
        assign(batch, parse(batch), offset, 0)
        storage.append(f"{folder}/{10:020d}.log", batch)
    aside.describe(storage, folder, 10, 10 + len(batches), aside.Reason("of a test"))
    storage.sync_all()
    storage.close()


def test_entry_whose_response_is_lost_does_not_stop_the_others(tmp_path, monkeypatch):
    broker, ask = Served(tmp_path), Connection.ask

    def lose_first(connection, key, version, body):
        response = ask(connection, key, version, body)
        if key == api_keys.DISCARD_SET_ASIDE and body.topic == "first":
            raise ConnectionResetError("closed")
        return response

    broker.start().stop()
    for topic in ("first", "second"):
        set_aside(broker.data, topic, record(b"a"))
    monkeypatch.setattr(Connection, "ask", lose_first)
    with broker:
        code, text = command("cluster", "set-aside", "--discard", "--bootstrap", broker.bootstrap)
        assert (code, text.startswith("the outcome is unknown for the records of first:1")) == (1, True)
        assert command("cluster", "set-aside", "--json", "--bootstrap", broker.bootstrap) == (0, "[]\n")


def test_saved_records_can_be_restored_and_the_cluster_is_healthy_again(tmp_path):
    broker, saved = Served(tmp_path), tmp_path / "saved"

    def run(*arguments, **options):
        return command(*arguments, "--bootstrap", broker.bootstrap, **options)

    def restored(file, topic):
        assert run("restore", file, "--topic", topic, "--config", "retention.ms=-1")[0] == 0
        return run("consume", topic)[1].split()

    with broker:
        assert run("cluster", "set-aside", "--json") == (0, "[]\n")
        for value in (b"a", b"b", b"c", b"d"):
            assert run("produce", "orders", stdin=value)[0] == 0
    (folder,) = broker.data.glob("orders-0@*")
    shutil.copytree(folder, broker.data / f"unknown-0@{'B' * 21}A")
    (segment,) = folder.glob("*.log")
    content = bytearray(segment.read_bytes())
    content[2 * parse(content).size - 2] ^= 1
    segment.write_bytes(content)
    (folder / "log-checkpoint").write_bytes(b"damaged")
    ends = marker(ControlType.ABORT, 1), marker(ControlType.COMMIT, 2)
    set_aside(broker.data, "paid", record(b"aborted", 1), record(b"committed", 2), *ends, record(b"open", 1))
    assert "set-aside: paid-1, offsets 10 to 14: of a test" in command("fsck", broker.data)[1]

    with broker:
        code, text = run("cluster", "health")
        assert code == 1
        assert "has set aside the records of orders:0 with offsets 1 to 3" in text
        assert "tautolog cluster set-aside --save DIRECTORY" in text
        listed = json.loads(run("cluster", "set-aside", "--json")[1])
        offsets = [(one["topic"], one["first_offset"], one["last_offset"]) for one in listed]
        assert offsets == [("orders", 1, 3), ("paid", 10, 14), ("unknown", 0, None)]
        assert run("cluster", "set-aside", "--discard", "--topic", "typo")[0] == 64

        code, text = run("cluster", "set-aside", "--save", saved, "--json")
        orders, paid, unknown = json.loads(text)
        assert (code, orders["discarded"], paid["discarded"], paid["undecided"]) == (1, False, True, 1)
        assert restored(orders["file"], "orders-rest") == ["c", "d"]
        assert restored(paid["file"], "paid-rest") == ["committed", "open"]
        assert restored(unknown["file"], "unknown-rest") == ["a", "b", "c", "d"]
        assert run("cluster", "health")[0] == 1, "the damaged bytes stay until the operator gives them up"
        assert run("cluster", "set-aside", "--discard")[0] == 0
        assert run("cluster", "health") == (0, "the cluster is healthy\n")
    assert command("fsck", broker.data)[0] == 0
