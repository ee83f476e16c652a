"""The generated pages are current and complete."""

import ast
import re
from importlib import import_module

import click
import pytest
from benchmarks import publish
from benchmarks.brokers import results
from tools import api_reference, cli_reference, markdown, pages, python_reference

from tautolog.cli.main import tautolog
from tautolog.core import api


@pytest.mark.slow
def test_pages_are_current():
    stale = [name for name, text in pages.render().items() if (pages.DOCS / name).read_text(encoding="utf-8") != text]
    assert stale == [], "run python -m tools"


@pytest.mark.parametrize("page", publish.PAGES, ids=lambda page: page.name)
def test_tables_of_brokers_are_those_of_the_published_results(page):
    text = page.read_text(encoding="utf-8")
    assert publish.MARKED.search(text)
    assert publish.render(text, results.load(publish.PUBLISHED)) == text


def test_docs_hold_no_data_of_the_models():
    assert list((pages.DOCS / "explanation").rglob("*.json")) == []


def test_page_names_every_served_api():
    assert len(re.findall(r"^\| \d+ \|", api_reference.render(), re.MULTILINE)) == len(api.CLIENTS + api.CONTROLLER)


@pytest.mark.slow
def test_each_option_is_described_for_its_command_unless_it_is_hidden():
    sections = dict(re.findall(r"^##+ (.+?)\n(.+?)(?=^##|\Z)", cli_reference.render(), re.MULTILINE | re.DOTALL))
    waiting, seen = [("tautolog", tautolog)], []

    def rows(title):
        return re.findall(r"^- (`.+?`):", sections[title], re.MULTILINE)

    while waiting:
        path, command = waiting.pop()
        assert (path not in sections) == command.hidden, path
        if command.hidden:
            continue
        usage = "".join(re.findall(rf"^`{path}\b.*`$", sections[path], re.MULTILINE))
        named = re.findall(r"\[(-[\w-]+)", usage) + [*cli_reference.CLUSTER_OPTIONS] * ("CLUSTER-OPTIONS" in usage)
        shared = [names for names in rows("Shared options") if re.search(r"-[\w-]+", names)[0] in named]
        for other, names in re.findall(r"^As in \[`(.+?)`].*?: (.+)", sections[path], re.MULTILINE):
            shared += [row for row in rows(other) if "`{}`".format(re.search(r"-[\w-]+", row)[0]) in names]
        listed = " ".join([*rows(path), *shared])
        for option in (one for one in command.params if isinstance(one, click.Option)):
            assert set(option.opts).issubset(re.findall(r"-[\w-]+", listed)) != option.hidden, (path, option.opts)
            seen.append(option)
        if isinstance(command, click.Group):
            waiting += [(f"{path} {name}", command.get_command(None, name)) for name in command.list_commands(None)]
    assert len(seen) > 97
    names = [re.search(r"-[\w-]+", row)[0] for row in rows("Shared options")]
    assert len(names) == len(set(names)), "a usage line would not say which one it means"


@pytest.mark.parametrize("package", ["tautolog.worker", "tautolog.testing", "tautolog_checkers"])
def test_each_exported_name_is_described(package):
    page = (pages.DOCS / "reference/python.md").read_text(encoding="utf-8")
    assert package in python_reference.PUBLIC
    assert [name for name in import_module(package).__all__ if f"### `{package}.{name}`" not in page] == []


def test_rules_of_the_machine_are_listed_as_rules():
    page = (pages.DOCS / "reference/python.md").read_text(encoding="utf-8")
    rules, faults = re.search(r"^Rules:\n\n(.+?)\n\n(Rules that .+?)\n", page, re.MULTILINE | re.DOTALL).groups()
    listed = {*re.findall(r"^- `(\w+)\(", rules, re.MULTILINE), *re.findall(r"`(\w+)`", faults)}
    machine = import_module("tautolog.testing").KafkaMachine
    assert listed == {name for name, member in vars(machine).items() if hasattr(member, "hypothesis_stateful_rule")}


def test_public_method_without_a_docstring_is_refused():
    [node] = ast.parse("class Shop:\n    def _hidden(self): ...\n    def order(self): ...").body
    with pytest.raises(ValueError, match=r"Shop\.order is public"):
        list(python_reference._class(node, object, created=True))


def test_guides_import_only_described_names():
    page = (pages.DOCS / "reference/python.md").read_text(encoding="utf-8")
    guides = "\n".join(path.read_text(encoding="utf-8") for path in pages.DOCS.rglob("*.md"))
    imports = re.findall(r"^ *from (tautolog\S*) import (.+)", guides, re.MULTILINE)
    used = {f"{module}.{name}" for module, names in imports for name in names.split(", ")}
    assert used
    language = (pages.DOCS / "reference/models.md").read_text(encoding="utf-8")
    used -= {f"tautolog_spec.language.{name}" for name in re.findall(r"`@?(\w+)", language)}
    assert [name for name in used if f"### `{name}`" not in page] == []


def test_help_texts_do_not_break_a_table():
    row = markdown.table(("a", "b"), [("`[x|y]`", markdown.prose("<b> a*b\n`c*` | d"))]).splitlines()[-1]
    assert row == r"| <code>[x&#124;y]</code> | &lt;b> a\*b `c*` &#124; d |"
