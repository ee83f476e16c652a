"""`tautolog test --init` keeps the user's lines, and `tautolog test` alone reads the file."""

import subprocess
import sys
import tomllib

import pytest
from click.testing import CliRunner

from support.command import command
from tautolog.cli.testing.application import command as application
from tautolog.cli.testing.application.editing import edited
from tautolog.testing.application.setup.proposals import Proposal

SAMPLE = Proposal("Write a record.", {"value": "{n}"}, is_question=True)
USERS = """\
# My own note.
command = [
  "java",
  # the jar
  "-jar",
]
reset = '''
[ -e x ]

#: no question
'''

[env]
A = "1"  # why
"""


@pytest.mark.slow
def test_lines_of_the_user_stay_and_new_ones_are_in_no_table():
    text = edited(USERS, [Proposal("Seen.", {"topic": "orders"}), SAMPLE])
    assert tomllib.loads(text) == tomllib.loads(USERS) | {"topic": "orders"}
    assert all(paragraph in text for paragraph in USERS.split("\n\n"))
    assert tomllib.loads(text.replace("# value", "value"))["value"] == "{n}"
    assert edited(text, [SAMPLE]) == text


def test_question_leaves_with_its_answer_but_not_with_a_draft():
    draft = edited("", [SAMPLE]).replace('"{n}"', '"mine"')
    assert edited(draft, [SAMPLE]) == edited(draft, [], keeps_questions=True) == draft
    assert edited(draft.replace("# value", "# my note\nvalue"), []) == '# my note\nvalue = "mine"\n'


def test_replaced_line_stays_as_a_comment():
    new = {"command": ["node", "'{\"a\": 1}'", "a''\"b"], "env": {"A": "1", "b.c": "it's \"\\\n\x7f"}}
    text = edited(USERS, [Proposal("", new)])
    assert tomllib.loads(text) == tomllib.loads(USERS) | new
    assert '#   "java",' in text
    assert '# A = "1"  # why' in text


@pytest.mark.parametrize("keeps_questions", [False, True])
def test_replaced_answer_stays_as_a_comment_when_its_question_leaves(keeps_questions):
    answered = edited("", [SAMPLE]) + 'value = "mine"\n'
    text = edited(answered, [Proposal("", {"value": "new"})], keeps_questions=keeps_questions)
    assert edited(text, []) == '# value = "mine"\n\nvalue = "new"\n'


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ([], "there is no option 'listen'"),
        (["--init", "true"], "there is no option 'listen'"),
        (["--topic", "orders", "true"], "give --results"),
        (["--process", "a=true"], "give --results"),
    ],
)
def test_default_file_is_read_only_without_a_program(tmp_path, monkeypatch, arguments, message):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "tautolog.toml").write_text('listen = "of a broker"')
    code, said = command("test", *arguments)
    assert (code, message in said) == (64, True), said
    assert (tmp_path / "tautolog.toml").read_text() == 'listen = "of a broker"'


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--json"], "leave out --json"),
        (["--env", "NO_SUCH_VARIABLE=$NO_SUCH_VARIABLE"], "NO_SUCH_VARIABLE is not set in your shell"),
        (["--login", "shop"], "write USER:PASSWORD"),
        (["--login", "shop:$NO_SUCH_VARIABLE"], "NO_SUCH_VARIABLE is not set"),
        (["--value", "1", "--load", "a"], "only one kind of input"),
        (["--process", "true=false"], "COMMAND has that name"),
    ],
)
def test_wrong_options_write_no_file(tmp_path, monkeypatch, arguments, message):
    monkeypatch.chdir(tmp_path)
    code, said = command("test", "--init", *arguments, "true")
    assert (code, message in said, list(tmp_path.iterdir())) == (64, True, []), said


@pytest.mark.parametrize("content", ["seeds = 1", 'login = "shop:secret"', "not TOML"])
def test_help_does_not_depend_on_the_file(tmp_path, monkeypatch, content):
    monkeypatch.chdir(tmp_path)
    _, without_file = command("test", "--help")
    (tmp_path / "tautolog.toml").write_text(content)
    assert command("test", "--help") == (0, without_file)


@pytest.mark.slow
def test_short_option_for_help_does_not_depend_on_the_file(tmp_path):
    """It needs new processes, because click keeps the names of the help option from the first call of a command.

    `-h` comes from the group `tautolog`, and other tests call the command without its group.
    """

    def output_of(option):
        line = [sys.executable, "-m", "tautolog", "test", option]
        return subprocess.run(line, cwd=tmp_path, capture_output=True, text=True, check=True).stdout

    without_file = output_of("--help")
    (tmp_path / "tautolog.toml").write_text('seeds = 1\nlogin = "shop:secret"')
    assert output_of("-h") == without_file


def test_option_that_replaces_a_table_names_what_it_drops(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "tautolog.toml").write_text('command = "true"\nenv = { DB = "a", X = "0" }\nheader.kept = "b"')
    said = CliRunner().invoke(application.test, ["--env", "X=1"]).output
    assert ("the test runs without DB." in said, "kept" in said) == (True, False), said


@pytest.mark.parametrize(
    ("lines", "warning"),
    [
        ("[env]\ninstances = 2", "instances is an entry of the table env"),
        ('[set]\nresults_topic = "a"', "results_topic is an entry of the table set"),
        ('[env]\ndependency.db = "a:1"', "dependency is an entry of the table env"),
        ('[process]\nresult.1.results = "a"', "result is an entry of the table process"),
        ('[env]\nallow = ["loss"]', "allow is an entry of the table env"),
        ("[env]\nVERSION = 1.10", "env.VERSION = 1.10 is a number, so it becomes 1.1"),
        ("set = { log.retention.ms = 1_000 }", "set.log.retention.ms = 1_000 is a number, so it becomes 1000"),
        ("env.DB_PASSWORD = 1234.50", "is a number"),
        ('[env]\n# A = 1.10\nA = 1.1\nB = "1.10"\nC = 7\nD = true\nTOPIC = "a"', ""),
        ('env = ["instances=2"]', ""),
        ('[result.1]\nresults = "a"\nid = "id"', ""),
    ],
)
def test_entry_of_a_table_that_looks_like_an_option_or_loses_its_spelling_is_named(tmp_path, lines, warning):
    (tmp_path / "test.toml").write_text(lines)
    said = CliRunner().invoke(application.test, ["--config", tmp_path / "test.toml"], standalone_mode=False).stderr
    assert warning in said if warning else not said
    assert "1234.5" not in said
