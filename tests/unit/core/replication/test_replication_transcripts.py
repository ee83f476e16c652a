"""Every transcript in `transcripts/` is played again, and the page about replication says what they and the rules say.

To write a transcript, put events into a new file and run `python -m tools.transcripts FILE`. Then check every result, because the test
expects it from then on.
"""

import re
from functools import reduce
from importlib import import_module
from pathlib import Path

import pytest
from tools.images import DRAWN, IMAGES
from tools.transcripts import FOLDER, Transcript

import tautolog.core.replication
from tautolog.core.runtime.protections import Protection
from tautolog_spec.models import load

TRANSCRIPTS = {file.stem: file.read_text("utf-8") for file in sorted(FOLDER.glob("*.txt"))}
PAGE = (IMAGES.parent / "explanation" / "replication.md").read_text("utf-8")
RULES = {file.stem: file.read_text("utf-8") for file in Path(tautolog.core.replication.__file__).parent.glob("*.py")}


@pytest.mark.parametrize("name", TRANSCRIPTS)
def test_transcript_gives_the_written_results(name):
    assert Transcript().play(TRANSCRIPTS[name]) == TRANSCRIPTS[name]


@pytest.mark.parametrize(
    ("name", "protection", "harm"),
    [
        ("kip_101", "KIP_101_TRUNCATE_BY_EPOCH", "broker 3  follower  a0 b0 |"),
        ("kip_279", "KIP_279_EPOCH_LOOKUP", "broker 2  follower  a0 c1 d2 |"),
        ("eligible_leader", "KIP_966_HIGH_WATERMARK_MIN_ISR", "broker 1  leader    a0 c0 |"),
        ("dispute", "FOLLOWER_KEEPS_COMMITTED", "broker 1  follower  |\n"),
    ],
)
def test_transcript_shows_the_harm_without_its_rule(name, protection, harm):
    assert harm not in TRANSCRIPTS[name]
    assert harm in Transcript(frozenset({Protection[protection]})).play(TRANSCRIPTS[name])


def test_page_quotes_the_transcripts():
    quotes = re.findall(r"`(\w+)\.txt`\):\n\n```text\n(.*?)```", PAGE, re.DOTALL)
    assert len(quotes) == PAGE.count("```text")
    for name, quote in quotes:
        assert quote in re.sub(r"^(#.*)?\n", "", TRANSCRIPTS[name], flags=re.MULTILINE), name
    assert {*re.findall(r"`(\w+)\.txt`", PAGE), *DRAWN} == set(TRANSCRIPTS)


@pytest.mark.parametrize("name", DRAWN)
def test_picture_has_the_messages_and_captions_of_its_transcript(name):
    file = f"replication-{name.replace('_', '-')}.svg"
    drawn = (IMAGES / file).read_text("utf-8")
    texts = re.findall(r"^(?:show |  \w+ -> \w+  |  (?=controller))(.+)", TRANSCRIPTS[name], re.MULTILINE)
    assert [text for text in texts if text not in drawn] == [], "run python -m tools.images transcripts"
    assert file in PAGE


def test_rules_that_the_page_and_the_modules_name_exist():
    names = re.findall(rf"`({'|'.join(RULES)})\.(?!py`)([\w.]+)`", "".join([PAGE, *RULES.values()]))
    assert len(names) > 30
    for module, name in names:
        reduce(getattr, name.split("."), import_module(f"tautolog.core.replication.{module}"))


def test_callers_that_the_package_names_exist():
    rows = re.findall(r"^\|.*?\|(.*?)\| `(core/[\w/]+)\.py` \|$", RULES["__init__"], re.MULTILINE)
    assert rows
    for names, path in rows:
        for name in re.findall(r"`([\w.]+)`", names):
            reduce(getattr, name.split("."), import_module(f"tautolog.{path.replace('/', '.')}"))


def test_actions_that_the_rules_name_are_in_their_models():
    lines = re.findall(r"^ +Model: `([\w-]+)`, (.*?)\.", "".join(RULES.values()), re.MULTILINE)
    assert len(lines) > 15
    for model, names in lines:
        assert set(re.findall(r"`(\w+)`", names)) <= {action.name for action in load(model).actions}, model
