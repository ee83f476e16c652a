"""Today's code offers all that each release offered. `python -m tools.releases` made the descriptions, with the code of the release."""

import pytest
from tools.releases import (
    COMMITS,
    STORED,
    breaks,
    commands,
    outputs,
    python,
    read_descriptions,
    stored,
    write_descriptions,
)

MOVED = ("gone: column topic describe orders: 7 ", "gone: column topic describe orders: 8 ")
"""The second release put a new column before these two. The page about upgrades says that its layout stays."""
PLUMBING = (".journal.kept", ".journal.mark takes ")
"""A public name leads to these, but only the stores call them, and no release has documented them."""
BY_CHANCE = "recorded.jsonl: .anomalies.*"
"""Whether one second of recording shows an anomaly depends on timing. The key `anomalies` itself is compared."""


def broken(today, *kinds):
    today = set(today)
    found = {release: breaks(stored(release, *kinds), today) for release in COMMITS}
    assert stored(COMMITS[0], *kinds), "nothing is compared"
    found["94a5fb4"] = [line for line in found["94a5fb4"] if not line.startswith(MOVED)]
    found["0a1ab350"] = [line for line in found["0a1ab350"] if not any(name in line for name in PLUMBING)]
    return "\n".join(
        f"{release}: {line}" for release, lines in found.items() for line in lines if BY_CHANCE not in line
    )


def test_each_stored_release_is_listed():
    """The test of a year upgrades from the last one."""
    assert {folder.name for folder in STORED.iterdir() if folder.is_dir()} == set(read_descriptions()) == set(COMMITS)


def test_each_fact_is_stored_once_and_stays_with_its_releases(tmp_path):
    descriptions, file = {"old": {"f", "g", "h"}, "next": {"f"}, "new": {"f", "g", "i"}}, tmp_path / "facts"
    write_descriptions(descriptions, file)
    assert read_descriptions(file) == descriptions
    assert [file.read_text().splitlines().count(fact) for fact in "fghi"] == [1] * 4


def test_commands_and_options():
    assert not (found := broken(commands.command_line(), "command")), found


def test_names_of_models_fixes_profiles_and_configs():
    assert not (found := broken(commands.names(), "name")), found


def test_python_interface():
    roots = python.roots(fact for release in COMMITS for fact in stored(release, "python"))
    assert not (found := broken(python.interface(roots), "python")), found


def test_json_keys_without_a_broker(tmp_path):
    assert not (found := broken(outputs.local(tmp_path), "json")), found


def test_json_keys_columns_routes_and_metrics_of_a_broker(tmp_path):
    assert not (found := broken(outputs.served(tmp_path), "served", "column")), found


def test_json_keys_of_a_worker_and_of_long_commands(tmp_path):
    assert not (found := broken(outputs.long(tmp_path), "long")), found


@pytest.mark.parametrize(
    ("today", "found"),
    [
        ({"f", "f takes a", "f needs a"}, []),
        ({"f", "f takes a", "f takes b", "g", "g needs c"}, []),
        ({"f", "f needs a"}, ["gone: f takes a"]),
        ({"f", "f takes a", "f needs b"}, ["new: f needs b"]),
    ],
)
def test_a_lost_offer_and_a_new_demand_are_breaks(today, found):
    assert breaks({"f", "f takes a", "f needs a"}, today) == found
