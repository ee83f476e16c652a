"""A file that unpacks to gigabytes is refused with one sentence, also by a process that may use little memory."""

import gzip
import resource
import subprocess
import sys
from functools import partial

import pytest

from support.sizes import every

CAP = 600 << 20
pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux enforces the cap")


@pytest.mark.parametrize(
    ("arguments", "filler", "words"),
    every(
        3,
        [
            (["check"], b"x", "limit of"),
            (["check"], b"\n", "200 times its size"),
            (["convert", "out.edn"], b"x", "limit of"),
            (["conform"], b"x", "longer than the limit of 64 MiB"),
            (["replay"], b" ", "larger than the limit of 16 MiB"),
            (["restore", "--check"], b"x", "longer than the limit of 256 MiB"),
        ],
    ),
)
def test_huge_file_is_refused(tmp_path, arguments, filler, words):
    (tmp_path / "huge").write_bytes(gzip.compress(filler * (1 << 20)) * 1500)
    ended = subprocess.run(
        [sys.executable, "-m", "tautolog", arguments[0], "huge", *arguments[1:]],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
        preexec_fn=partial(resource.setrlimit, resource.RLIMIT_AS, (CAP, CAP)),
    )
    assert (ended.returncode, ended.stderr.count("\n")) == (64, 1), ended.stderr
    assert words in ended.stderr
