"""On macOS, only `F_FULLFSYNC` empties the cache of the drive. These tests replace the two system calls."""

import errno
import fcntl
import os

import pytest

from tautolog.net.disk.system import REAL

F_FULLFSYNC = 51


def macos(monkeypatch, error=None):
    calls = []

    def control(descriptor, command):
        calls.append((descriptor, command))
        if error:
            raise OSError(error, os.strerror(error))

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    monkeypatch.setattr(os, "fsync", calls.append)
    return calls


@pytest.mark.parametrize(("error", "then"), [(None, []), (errno.ENOTSUP, [7])])
def test_plain_fsync_is_used_only_if_the_file_system_has_nothing_better(monkeypatch, error, then):
    calls = macos(monkeypatch, error)
    REAL.fsync(7)
    assert calls == [(7, F_FULLFSYNC), *then]


def test_failed_sync_is_not_repeated(monkeypatch):
    calls = macos(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match="Input/output"):
        REAL.fsync(7)
    assert calls == [(7, F_FULLFSYNC)]
