"""Checks public histories with known verdicts: `python tests/public_histories.py FOLDER`. They are not part of this repository."""

import csv
import gzip
import json
import re
import sys
import tempfile
from pathlib import Path

from tautolog_checkers.files import Options, check_file

VERDICTS = {"linearizable": "holds", "not-linearizable": "violated", True: "holds", False: "violated"}


def verdict(file, **options):
    return str(check_file(file, Options(**options)).verdict.outcome)


def check_porcupine_logs(folder):
    rows = list(csv.DictReader((folder / "porcupine/manifest.csv").read_text(encoding="utf-8").splitlines()))
    assert len(rows) > 100
    for row in rows:
        file = folder / "porcupine" / row["file"]
        expected = "unknown" if file.stat().st_size == 0 else VERDICTS[row["expected"]]
        assert verdict(file) == expected, row["file"]


def check_knossos_and_elle_cli_histories(folder):
    entries = json.loads((folder / "jepsen/manifest.json").read_text(encoding="utf-8"))
    models = {
        "cas-register": {},
        "mutex": {},
        "multi-register": {"initial": '{"x":0,"y":0}'},
        "counter": {"model": "counter"},
        "set": {},
    }
    checked = 0
    for entry in entries:
        if entry.get("model") in models and "local" in entry:
            file = folder / "jepsen" / entry["local"]
            got = verdict(file, **models[entry["model"]])
            has_success = re.search(r'[:"]ok\b', file.read_text(encoding="utf-8"))  # Knossos accepts the others
            assert got == (VERDICTS[entry["expected_valid"]] if has_success else "unknown"), file
            checked += 1
    assert checked > 120


def check_small_queues(folder, scratch):
    with gzip.open(folder / "queue/limo_small_queues.jsonl.gz", "rt") as file:
        for number, text in enumerate(file):
            entry = json.loads(text)
            path = scratch / f"{number}.log"
            path.write_text("\n".join(entry["events"]) + "\n")
            assert verdict(path, model="queue") == VERDICTS[entry["expected"]], entry["file"]


if __name__ == "__main__":
    histories = Path(sys.argv[1] if sys.argv[1:] else sys.exit(__doc__))
    check_porcupine_logs(histories)
    check_knossos_and_elle_cli_histories(histories)
    with tempfile.TemporaryDirectory() as temporary:
        check_small_queues(histories, Path(temporary))
