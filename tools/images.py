"""Renews `docs/images/`: `python -m tools.images [NAME ...]`. It needs a few minutes, and Chromium for all but the charts.

It prints the rows of each chart, because `docs/explanation/experiments.md` states some of their figures.
"""

import subprocess
import sys
import tempfile
from contextlib import chdir, suppress
from pathlib import Path

from tautolog.experiments.catalog import EXPERIMENTS
from tautolog.local.python import TAUTOLOG
from tautolog.testing import Cluster, SimulatedKafka
from tools.transcript_pictures import picture
from tools.transcripts import FOLDER

ROOT = Path(__file__).parents[1]
IMAGES = ROOT / "docs" / "images"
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
    """Draw the stored run of a known bug."""
    _screenshot(_replayed(REPLAYED), "replay.png", height=1530)


def unclean_election() -> None:
    """Draw the three steps to which the tutorial's stateful test shrinks. The summary is hidden, to fit a screen."""
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        with suppress(AssertionError), Cluster(SimulatedKafka(without=["KIP_106_CLEAN_ELECTION"])) as cluster:
            cluster.create_topic("orders", replicas=2, config={"min.insync.replicas": 1})
            cluster.start_producer("shop")
            cluster.fault("kill", cluster.leader("orders").value, for_ms=2000)
            cluster.wait(1500)
            cluster.send("shop", "orders")
            cluster.fault("kill", cluster.leader("orders").value, for_ms=2000)
            cluster.wait(1500)
        (steps,) = Path("tautolog-simulation").glob("*.json")  # only a failure saves its steps
        _screenshot(_replayed(str(steps)), "unclean-election.png", height=770, style="header { display: none }")


def lost_order() -> None:
    """Draw the failure of `examples/popular_worker.py`, which its test finds and saves."""
    test = ROOT / "tests" / "simulation" / "testing" / "test_popular_worker.py"
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "pytest", "-q", "-n0", f"--basetemp={folder}", str(test)]
        subprocess.run(command, check=True)  # noqa: S603  # fixed words
        (page,) = Path(folder).rglob("*.html")
        _screenshot(page.read_text("utf-8"), "lost-order.png", height=900)


def _replayed(plan: str) -> str:
    """Return the page that `tautolog replay --html` writes."""
    with tempfile.TemporaryDirectory() as folder:
        page = Path(folder, "failure.html")
        subprocess.run([*TAUTOLOG, "replay", plan, "--html", page], check=False)  # noqa: S603  # its exit code is 1
        return page.read_text("utf-8")


def _screenshot(html: str, image: str, *, height: int, style: str = "") -> None:
    with tempfile.TemporaryDirectory() as folder:
        page = Path(folder, "failure.html")
        page.write_text(html.replace("</style>", f"{style}</style>"), "utf-8")
        browser = ["chromium", "--headless", "--no-sandbox", "--hide-scrollbars", f"--user-data-dir={folder}/profile"]
        offline = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-first-run"]
        shot = [f"--window-size=1200,{height}", "--force-device-scale-factor=1.1", f"--screenshot={IMAGES / image}"]
        subprocess.run([*browser, *offline, *shot, page.resolve().as_uri()], check=True)  # noqa: S603  # fixed words


def transcripts() -> None:
    """Draw the transcripts of replication."""
    for name in DRAWN:
        drawn = picture((FOLDER / f"{name}.txt").read_text(encoding="utf-8"))
        (IMAGES / f"replication-{name.replace('_', '-')}.svg").write_text(drawn, encoding="utf-8")


if __name__ == "__main__":
    others = {
        "replay": replay,
        "unclean-election": unclean_election,
        "lost-order": lost_order,
        "transcripts": transcripts,
    }
    charts = [path.stem for path in sorted(IMAGES.glob("*.svg")) if path.stem in EXPERIMENTS]
    for wanted in sys.argv[1:] or [*charts, *others]:
        if wanted in others:
            others[wanted]()
        else:
            chart(wanted)
