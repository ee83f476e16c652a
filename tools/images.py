"""Renews `docs/images/`: `python -m tools.images [NAME ...]`. It needs a few minutes, and Chromium for `replay` and `transcripts`.

It prints the rows of each chart, because `docs/explanation/experiments.md` states some of their figures.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from tautolog.experiments.catalog import EXPERIMENTS
from tautolog.local.python import TAUTOLOG
from tools.transcript_pictures import picture
from tools.transcripts import FOLDER

IMAGES = Path(__file__).parents[1] / "docs" / "images"
REPLAYED = "KIP_101_TRUNCATE_BY_EPOCH"
DRAWN = "commit", "slow_follower", "kip_101", "kip_279", "eligible_leader"
"""The transcripts of which `docs/explanation/replication.md` has a picture."""


def chart(name: str) -> None:
    """Draw the result of an experiment with seed 0."""
    experiment = EXPERIMENTS[name]
    rows = list(experiment.run(0, experiment.combinations()))
    (IMAGES / f"{name}.svg").write_text(experiment.draw(rows), encoding="utf-8")
    for row in rows:
        sys.stdout.write(f"{name}: { {key: value for key, value in row.items() if not isinstance(value, list)} }\n")


def replay() -> None:
    """Take a picture of the page that `tautolog replay --html` writes."""
    with tempfile.TemporaryDirectory() as folder:
        page = Path(folder, "failure.html")
        subprocess.run([*TAUTOLOG, "replay", REPLAYED, "--html", page], check=False)  # noqa: S603  # its exit code is 1
        browser = ["chromium", "--headless", "--no-sandbox", "--hide-scrollbars", f"--user-data-dir={folder}/profile"]
        shot = [
            "--window-size=1200,1900",
            "--force-device-scale-factor=1.1",
            f"--screenshot={IMAGES / 'replay.png'}",
        ]
        subprocess.run([*browser, *shot, page.resolve(strict=True).as_uri()], check=True)  # noqa: S603  # fixed words


def transcripts() -> None:
    """Draw the transcripts of replication."""
    for name in DRAWN:
        drawn = picture((FOLDER / f"{name}.txt").read_text(encoding="utf-8"))
        (IMAGES / f"replication-{name.replace('_', '-')}.svg").write_text(drawn, encoding="utf-8")


if __name__ == "__main__":
    others = {"replay": replay, "transcripts": transcripts}
    charts = [path.stem for path in sorted(IMAGES.glob("*.svg")) if path.stem in EXPERIMENTS]
    for wanted in sys.argv[1:] or [*charts, *others]:
        if wanted in others:
            others[wanted]()
        else:
            chart(wanted)
