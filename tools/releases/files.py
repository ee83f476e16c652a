"""Lets a release write one small file of each kind that users store. `tests/interop/releases` opens them."""

from __future__ import annotations

import gzip
import shutil
import tarfile
from contextlib import chdir
from pathlib import Path

from tools.releases.outputs import broker, run

HISTORIES = {"holds": "default", "vanished": "control-unsynced", "committed-unread": "control-commit-first"}
"""The verdict or its anomaly -> the profile that shows it."""


def write(folder: Path, target: Path) -> None:
    """Work in the empty `folder`, and write the files to `target`."""
    from tautolog.campaign.profiles import PROFILES
    from tautolog.campaign.run import run_seed
    from tautolog_spec.models import MODULES

    with chdir(folder):
        for name, profile in HISTORIES.items():
            results = [run_seed(seed, PROFILES[profile]) for seed in range(4)]
            fitting = [one for one in results if name in {str(one.outcome), *one.verdict.forbidden}]
            chosen = min(fitting, key=lambda one: one.events)
            (target / f"{name}.jsonl.gz").write_bytes(gzip.compress(chosen.history, mtime=0))
            if name == "vanished":
                (target / "plan.json").write_text(chosen.plan.text(), encoding="utf-8")
        Path("traces").mkdir()
        for model in MODULES:
            run(f"explore {model} --walk 1 --steps 25 --trace traces/{model}.jsonl")
        _pack("traces", target)
        with broker() as (bootstrap, _, _):
            run(f"backup orders orders.backup {bootstrap}")
        _pack("data", target)
        shutil.copy("orders.backup", target)


def _pack(name: str, target: Path) -> None:
    with tarfile.open(target / f"{name}.tar.xz", "w:xz") as archive:
        archive.add(name)
