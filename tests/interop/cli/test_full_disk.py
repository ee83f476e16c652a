"""A command that cannot write its file names the file, and exits with 74. A limit for the size of files stands for the full disk."""

import resource
import subprocess
import sys

import pytest

from support.forking import Served
from tautolog.history.file import HistoryFile

LIMIT = 2000


def limited(folder, line, **options):
    return subprocess.run(
        [sys.executable, "-B", "-m", "tautolog", *line.split()],
        cwd=folder,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (LIMIT, LIMIT)),
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
        **options,
    )


def test_simulate_keeps_the_old_history(tmp_path):
    (tmp_path / "0.jsonl").write_text("old")
    ended = limited(tmp_path, "simulate --profile small --seeds 0 --out .")
    assert (ended.returncode, ended.stderr) == (74, "tautolog: 0.jsonl: File too large\n")
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"0.jsonl": "old"}


def test_restore_names_the_folder_of_its_copy(tmp_path):
    ended = limited(tmp_path, "restore --check -", input="x" * 2 * LIMIT)
    assert ended.returncode == 74
    assert ended.stderr.startswith("tautolog: <stdin> cannot be copied to /")


def test_record_names_its_history(tmp_path):
    with Served(tmp_path / "data") as broker:
        ended = limited(tmp_path, f"record --bootstrap {broker.bootstrap} --seconds 1 --out h.jsonl")
    assert ended.returncode == 74
    assert ended.stderr.endswith("tautolog: h.jsonl: File too large\n")
    assert "Traceback" not in ended.stderr


def test_history_has_no_gap_when_there_is_space_again(tmp_path):
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    with HistoryFile(tmp_path / "h.jsonl") as history:
        resource.setrlimit(resource.RLIMIT_FSIZE, (10, before[1]))
        try:
            with pytest.raises(OSError, match=r"h\.jsonl"):
                history.event(0, "invoke", "send", [])
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, before)
        with pytest.raises(OSError, match=r"h\.jsonl"):
            history.event(0, "ok", "send", [])
    assert history.path.stat().st_size == 10
