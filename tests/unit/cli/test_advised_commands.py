"""A command that Tautolog advises reaches the cluster that the advice is about, or none."""

import json
import re
import shlex

import pytest
from click.testing import CliRunner

from support.command import command
from tautolog.cli.main import tautolog
from tautolog.client import health
from tautolog.client.errors import Failed
from tautolog.common import advice

ADVICE = "wait; or run: tautolog cluster drain 2, then tautolog cluster health; or read: tautolog recover --help"


@pytest.fixture
def checked(monkeypatch, tmp_path):
    """The clusters that `cluster health` has checked. Each has one problem."""
    clusters = []

    def wait(cluster, *_):
        clusters.append(cluster)
        return [health.HealthProblem(health.Severity.ERROR, "broker-down", "text", ADVICE)]

    monkeypatch.setattr(health, "wait", wait)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "usual.properties").write_text("bootstrap.servers=127.0.0.1:1\n")
    (tmp_path / "the second.properties").write_text("bootstrap.servers=127.0.0.1:2\nclient.id=second\n")
    return clusters


@pytest.mark.parametrize("as_json", [False, True])
@pytest.mark.parametrize(
    ("options", "variables"),
    [
        ("", {}),
        ("--bootstrap 127.0.0.1:2", {}),
        ("--command-config 'the second.properties'", {"TAUTOLOG_COMMAND_CONFIG": "usual.properties"}),
        ("-X bootstrap.servers=127.0.0.1:2 -X proxy.url=socks5://127.0.0.1:3", {}),
        ("", {"TAUTOLOG_BOOTSTRAP": "127.0.0.1:2"}),
        ("", {"TAUTOLOG_COMMAND_CONFIG": "the second.properties"}),
    ],
)
def test_advice_names_the_checked_cluster_in_any_shell(checked, monkeypatch, tmp_path, options, variables, as_json):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    shown = command("cluster", "health", *shlex.split(options), *["--json"] * as_json)[1]
    shown = json.loads(shown)["problems"][0]["advice"] if as_json else shown.strip()
    assert shown.endswith("; or read: tautolog recover --help")
    first, second = re.findall(r"tautolog cluster (?:drain 2|health)([^,;]*)", shown)
    assert first == second
    monkeypatch.setenv("TAUTOLOG_BOOTSTRAP", "127.0.0.1:1")
    monkeypatch.setenv("TAUTOLOG_COMMAND_CONFIG", str(tmp_path / "usual.properties"))
    monkeypatch.chdir(tmp_path.parent)
    command("cluster", "health", *shlex.split(second))
    assert (checked[1].addresses, checked[1].properties) == (checked[0].addresses, checked[0].properties)


@pytest.mark.usefixtures("checked")
def test_each_problem_is_printed_with_its_name():
    assert command("cluster", "health")[1].startswith("error: text [broker-down]\n")


def test_advice_shows_no_secret(checked):
    login = "security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN", "sasl.username=ann", "sasl.password=hidden"
    configs = (*login, "proxy.url=socks5://ann:hidden@127.0.0.1:3")
    shown = command("cluster", "health", *(word for config in configs for word in ("-X", config)))[1]
    assert "-X sasl.username=ann -X sasl.password=SECRET -X proxy.url=SECRET" in shown
    assert "hidden" not in shown


def test_errors_and_warnings_of_any_command_name_its_cluster(checked, monkeypatch):
    def wait(cluster, *_):
        cluster.warn("to give up, run: tautolog cluster moves --cancel")
        raise Failed("first run: tautolog cluster drain 2")

    monkeypatch.setattr(health, "wait", wait)
    result = CliRunner().invoke(tautolog, ["cluster", "health", "--bootstrap", "127.0.0.1:2"])
    assert result.stderr.splitlines() == [
        "tautolog: to give up, run: tautolog cluster moves --cancel --bootstrap 127.0.0.1:2",
        "tautolog: first run: tautolog cluster drain 2 --bootstrap 127.0.0.1:2",
    ]


def test_each_listed_command_takes_the_options():
    for name in advice.COMMANDS.split("|"):
        found = tautolog.get_command(None, name)
        for leaf in getattr(found, "commands", {name: found}).values():
            assert {"bootstrap", "command_config", "properties"} <= {option.name for option in leaf.params}, leaf.name
