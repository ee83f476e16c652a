"""Steps with which a check has once blamed a correct broker."""

from pathlib import Path

import pytest

from support.command import command

PLANS = sorted(Path(__file__).with_name("false_alarms").iterdir())


@pytest.mark.slow
@pytest.mark.parametrize("path", PLANS, ids=lambda path: path.stem)
def test_rare_course_of_a_correct_broker_raises_no_alarm(path, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    code, text = command("replay", path)
    assert code == 0, text
