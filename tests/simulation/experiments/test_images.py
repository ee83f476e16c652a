"""The images in the documentation show what the experiments measure now."""

from pathlib import Path

import pytest

from support.sizes import size
from tautolog.experiments.catalog import EXPERIMENTS

IMAGES = Path(__file__).parents[3] / "docs" / "images"


@pytest.mark.slow
@pytest.mark.parametrize("name", ["broker-crash", *size([], ["burst", "cut-off-consumer"])])
def test_image_equals_the_chart_of_seed_0(name):
    experiment = EXPERIMENTS[name]
    rows = list(experiment.run(0, experiment.combinations()))
    assert experiment.draw(rows) == (IMAGES / f"{name}.svg").read_text(encoding="utf-8")
