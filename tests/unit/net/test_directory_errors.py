"""What a start makes of a lock that fails, and of a sync that has failed."""

import errno
import fcntl
import os

import pytest

from tautolog.net.disk.directory import Refused, claim, joined, kept_data, stopped_cleanly, sync_failed


@pytest.mark.parametrize(
    ("number", "text"),
    [(errno.EWOULDBLOCK, "in use by another broker"), (errno.ENOLCK, "cannot be locked: No locks available")],
)
def test_only_a_held_lock_is_blamed_on_another_broker(tmp_path, monkeypatch, number, text):
    def flock(*_):
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(fcntl, "flock", flock)
    with pytest.raises(Refused, match=text):
        claim(tmp_path)


@pytest.mark.skipif(not hasattr(os, "posix_fadvise"), reason="only Linux drops cached pages on request")
def test_start_after_a_failed_sync_trusts_neither_the_writes_nor_the_page_cache(tmp_path, monkeypatch):
    joined(tmp_path)
    stopped_cleanly(tmp_path)
    assert kept_data(tmp_path)
    segment, dropped = tmp_path / "orders-0" / "0.log", []
    segment.parent.mkdir()
    segment.touch()
    monkeypatch.setattr(os, "posix_fadvise", lambda file, *advice: dropped.append((os.fstat(file).st_ino, *advice)))
    sync_failed(tmp_path)
    assert dropped == [(segment.stat().st_ino, 0, 0, os.POSIX_FADV_DONTNEED)]
    assert not kept_data(tmp_path)
