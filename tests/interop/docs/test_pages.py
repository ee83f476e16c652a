"""The README, the tutorial and each guide work when a reader copies them from top to bottom."""

import functools
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support import hosts, reader
from support.inner_pytest import AS_A_USER
from support.servers import redis_server

ROOT = Path(__file__).parents[3]
PAGES = [ROOT / "README.md", *sorted(ROOT.glob("docs/tutorial/*.md")), *sorted(ROOT.glob("docs/how-to/*.md"))]
PAGES += [ROOT / "docs/reference/models.md", ROOT / "docs/reference/traces.md"]
ALONE = (
    *("unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"),
    *("sh", "-c", 'ip link set lo up && "$@"; exit $?', "sh"),
)
"""Gives a command ports and process ids of its own. So a page runs unchanged, and reaches nothing else on the machine."""


@functools.cache
def has_namespaces():
    return (
        bool(shutil.which("unshare"))
        and subprocess.run([*ALONE, "true"], capture_output=True, check=False).returncode == 0
    )


def follow(page, folder, *, other_ports=False, variables=()):
    """Let the reader follow the page in an empty folder. Return what went wrong."""
    tools = [Path(sys.executable).parent, Path(redis_server.find() or sys.executable).parent]
    path = os.pathsep.join([*map(str, tools), os.environ["PATH"]])
    for tool in re.findall(
        r"(?:^|\| )(curl|kcat|openssl|psql|redis-server) ", page.read_text(encoding="utf-8"), re.MULTILINE
    ):
        if not shutil.which(tool, path=path):
            pytest.skip(f"{tool} is not installed")
    ours = ("PYTEST_", "PYTHONUNBUFFERED", "TAUTOLOG_BOOTSTRAP", "TAUTOLOG_COMMAND_CONFIG")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(ours)} | {"PATH": path}
    if "hypothesis" not in page.read_text(encoding="utf-8"):
        environment["PYTEST_ADDOPTS"] = " ".join(AS_A_USER)
    environment.update(variables)
    command = [sys.executable, "-P", reader.__file__, str(page)]
    command = [*command, "--other-ports"] if other_ports or not has_namespaces() else [*ALONE, *command]
    result = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    return f"{result.stderr}exit code {result.returncode}" if result.returncode else ""


@pytest.mark.timeout(900)
@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_page_works_from_top_to_bottom(page, tmp_path, request):
    steps = reader.steps(page.read_text(encoding="utf-8"))
    assert any(step.language == "sh" and "not run" not in step.marks for step in steps), "the page runs nothing"
    if any(map(reader.hosts_of, steps)) and (why := hosts.missing()):
        pytest.skip(why)
    variables = {}
    if any("export DATABASE_URL=" in step.text for step in steps):  # the server is outside of the namespaces
        variables["DATABASE_URL"] = request.getfixturevalue("postgresql").schema().url
    if problem := follow(page, tmp_path, other_ports=bool(variables), variables=variables):
        pytest.fail(problem, pytrace=False)


def test_page_works_without_namespaces(tmp_path):
    assert follow(ROOT / "docs/how-to/end-an-open-transaction.md", tmp_path, other_ports=True) == ""


def block(language, text, mark=""):
    return (f"<!-- {mark} -->\n" if mark else "") + f"```{language}\n{text}\n```\n\n"


@pytest.mark.parametrize(
    ("page", "problem"),
    [
        (block("sh", "false\ntrue"), "exit code 1, not 0"),
        (block("sh", "false | cat"), "exit code 1, not 0"),
        (block("sh", "true  # exit code 1"), "exit code 0, not 1"),
        (block("sh", "echo 1 lost") + block("text", "0 lost"), "but the commands print\n1 lost"),
        (block("sh", "echo 1 lost") + block("text", "0 found", "numbers vary"), "but the commands print\n1 lost"),
        (block("sh", "echo ok\necho warning >&2") + block("text", "ok"), "but the commands print\nok\nwarning"),
        (block("sh", "echo in use", "start: broker") + block("text", "ready"), "but the terminal has\nin use"),
        (block("sh", "echo in use", "start: broker; ready"), "but the terminal has\nin use"),
        (block("sh", "true", "ready"), "`ready` needs `start`"),
        (
            block("sh", "sh -c 'trap \"exit 3\" INT; echo up; while :; do sleep 0.1; done'", "start: it")
            + block("text", "up"),
            "code 3",
        ),
        ("`a`\n" + block("ini", "x", "file: a") + block("diff", "-y\n+z", "edit: a"), "a has these lines 0 times"),
        (block("python", "print()"), "this block needs a mark"),
        (block("", "tautolog demo"), "this block needs a mark"),
        (block("python", "print()", "file: a.py"), "the text does not name the file a.py"),
        (block("sh", "true", "skip"), "`skip` is no mark"),
        (block("sh", "true", "not run"), "needs a name or a reason"),
        (block("text", "ready"), "belongs to no command"),
        ("- a list\n\n  ```sh\n  false\n  ```\n", "a block is indented"),
    ],
)
def test_reader_notices_a_wrong_page(page, problem, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "page.md").write_text(page, encoding="utf-8")
    with pytest.raises(SystemExit, match=re.escape(problem)):
        reader.main("page.md")


def test_no_two_pages_install_into_one_folder():
    """The second page would find the data and the topics of the first."""
    texts = [page.read_text(encoding="utf-8") for page in PAGES]
    folders = [folder for text in texts for folder in set(re.findall(r"^cd (\.\./\S+)", text, re.MULTILINE))]
    assert len(set(folders)) == len(folders) > 1
