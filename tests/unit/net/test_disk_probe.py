"""The probe of the data directory."""

import os
import shutil
import threading

import pytest

from support.served import wait_for
from tautolog.net import disk_probe
from tautolog.net.disk_probe import DiskProbe


def test_probe_leaves_no_file(tmp_path, monkeypatch):
    monkeypatch.setattr(disk_probe, "FRESH_S", 100)
    disk = DiskProbe(tmp_path).look()
    assert (disk.problem, disk.size_bytes, list(tmp_path.iterdir())) == (None, shutil.disk_usage(tmp_path).total, [])


@pytest.mark.parametrize(("size", "problem"), [(10**9, "the disk is full: 0 bytes are free"), (0, None)])
def test_no_free_bytes_are_a_problem_if_the_file_system_has_a_size(tmp_path, monkeypatch, size, problem):
    monkeypatch.setattr(disk_probe, "FRESH_S", 100)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: (size, size, 0))
    assert DiskProbe(tmp_path).look().problem == problem


def test_stalled_disk_is_a_problem_and_blocks_only_one_thread(tmp_path, monkeypatch):
    works, syncs = threading.Event(), []
    monkeypatch.setattr(os, "fsync", lambda _: syncs.append(1) or works.wait(100))
    monkeypatch.setattr(disk_probe, "FRESH_S", 0)
    probe = DiskProbe(tmp_path)
    assert probe.look().problem is None
    wait_for(lambda: syncs)
    monkeypatch.setattr(disk_probe, "STALLED_S", 0)
    assert all("has not finished a write" in probe.look().problem for _ in range(3))
    assert syncs == [1]
    monkeypatch.setattr(disk_probe, "STALLED_S", 100)
    works.set()
    wait_for(lambda: probe.look().problem is None and len(syncs) > 1)
