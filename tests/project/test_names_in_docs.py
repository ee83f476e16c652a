"""The files, modules, commands, options and sections that the docs name exist."""

import re
import subprocess
from functools import cache
from pathlib import Path

import pytest
from markdown_it import MarkdownIt

from support.names_in_docs import wrong_commands, wrong_extras, wrong_python_calls, wrong_python_names

ROOT = Path(__file__).parents[2]
FILES = subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True).splitlines()
PAGES = {name: (ROOT / name).read_text("utf-8") for name in FILES if name.endswith(".md") and (ROOT / name).exists()}
PATHS = "".join(f"/{name}\n" for name in FILES)
LISTED = sorted(
    str(page.relative_to(ROOT / "docs"))
    for page in ROOT.glob("docs/*/*.md")
    if page.parent.name != "decisions"  # the menu has these as a whole folder
)


def wrong_paths(text):
    """A path may leave out its first folders. Files that the page tells the reader to write do not count."""
    written = re.findall(r"<!-- (?:file|append): (\S+) -->", text)
    paths = re.findall(r"`([\w-]+\.py|[\w.-]+/[\w./-]*(?:\.py|\.md|/))`", text)
    return [path for path in paths if path not in written and f"/{path}" not in PATHS]


@pytest.mark.parametrize(
    ("find", "example"),
    [
        (wrong_paths, "`tests/project/test_nothing.py`"),
        (wrong_python_names, "`tautolog.worker.Nothing`"),
        (wrong_python_names, "python -m benchmarks.nothing"),
        (wrong_python_calls, "```python\nfrom tautolog.worker import Nothing\n```"),
        (wrong_python_calls, "```python\nfrom tautolog.worker import Worker\nWorker('a', nothing=1)\n```"),
        (wrong_python_calls, "```python\nfrom tautolog.worker import Worker\nw = Worker('a')\nw.nothing()\n```"),
        (wrong_commands, "tautolog topic create orders \\\n  --nothing"),
        (wrong_commands, "`tautolog topic nothing`"),
        (wrong_commands, "tautolog topic create orders --nothing"),
        (wrong_commands, "`make nothing`"),
        (wrong_extras, "pip install '.[worker,nothing]'"),
    ],
)
def test_wrong_name_is_found(find, example):
    assert len(find(example)) == 1


@pytest.mark.quick("wrong_paths", "wrong_extras")
@pytest.mark.parametrize("find", [wrong_paths, wrong_python_names, wrong_python_calls, wrong_commands, wrong_extras])
def test_names_exist(find):
    assert [f"{page}: {name}" for page, text in PAGES.items() for name in find(text)] == []


@cache
def anchors(page):
    tokens = MarkdownIt().parse(page.read_text("utf-8"))
    titles = [tokens[place + 1].content for place, token in enumerate(tokens) if token.type == "heading_open"]
    return {re.sub(r"[^\w -]", "", title.lower()).strip().replace(" ", "-") for title in titles}


@pytest.mark.slow
def test_linked_sections_exist():
    missing = [
        f"{page} -> {target}#{anchor}"
        for page, text in PAGES.items()
        for target, anchor in re.findall(r"\]\(([^)#:]*)#([^)]+)\)", text)
        if anchor not in anchors(((ROOT / page).parent / target if target else ROOT / page).resolve())
    ]
    assert missing == []


def test_index_links_each_page():
    assert set(LISTED) - set(re.findall(r"\]\(([^)#]+)", PAGES["docs/index.md"])) == set()


def test_no_text_installs_tautolog_from_pypi():
    """The name `tautolog` on PyPI is not this project's."""
    pattern = r"tautolog\[[a-z{]|pip install (-[^ ]+ )*.?tautolog"
    assert (
        subprocess.run(["git", "grep", "-InE", pattern], cwd=ROOT, capture_output=True, text=True, check=False).stdout
        == ""
    )


def test_menu_of_the_site_has_each_page_once():
    listed = re.findall(r"- (\S+/\S+\.md)$", (ROOT / "docs/.nav.yml").read_text("utf-8"), re.MULTILINE)
    assert sorted(listed) == LISTED


@pytest.mark.parametrize("way", ["Test your own code", "Write a worker", "Run a broker", "Test a broker"])
def test_each_way_has_at_most_six_pages_in_the_order_of_the_menu(way):
    section = PAGES["docs/index.md"].split(f"## {way}\n")[1].split("\n## ")[0]
    numbered = re.findall(r"^\d\. \[.*?\]\((\S+)\)", section, re.MULTILINE)
    menu = (ROOT / "docs/.nav.yml").read_text("utf-8").split(f"- {way}:\n")[1].split(":\n")[1]
    assert numbered == re.findall(r"- (\S+\.md)", menu)
    assert 0 < len(numbered) <= 6
