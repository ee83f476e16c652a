"""A real broker that starts from a copy of a data directory."""

import json
import shutil

from support.forking import Served
from support.served import wait_for
from support.tiered.tiered_topics import SETTINGS, TOPIC, ask, assert_has, await_upload, create, problems, write
from tautolog.core.remote.claims import READ_ONLY


def test_copy_leaves_the_store_of_its_stopped_original_until_it_adopts_one(serve, tmp_path):
    store, own_store = tmp_path / "store", tmp_path / "own-store"
    original = serve(SETTINGS, arguments=["--remote-storage", str(store)])
    create(original)
    write(original, range(300))
    await_upload(original, 300)
    assert json.loads(ask(original, "cluster", "adopt-store", "--json")) == {"adopted": False}
    original.stop()
    shutil.copytree(store, own_store)
    for name in ("careless", "careful"):
        shutil.copytree(original.data, tmp_path / name / "data")

    with Served(tmp_path / "careless", SETTINGS, arguments=["--remote-storage", str(store)]) as copy:
        wait_for(lambda: READ_ONLY in problems(copy))
        assert_has(copy, range(300))
        ask(copy, "topic", "delete", TOPIC)
    assert_has(original.start(), range(300))

    with Served(tmp_path / "careful", SETTINGS, arguments=["--remote-storage", str(own_store)]) as copy:
        wait_for(lambda: READ_ONLY in problems(copy))
        assert "has adopted" in ask(copy, "cluster", "adopt-store")
        write(copy, range(300, 600))
        await_upload(copy, 600)
        assert problems(copy) == problems(original) == set()
