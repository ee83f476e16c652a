"""The reference page of the configs is complete."""

import re

from tools import config_reference

from tautolog.core.configs import definitions


def test_every_config_is_in_a_row_of_its_section():
    page = config_reference.render()
    tables = (definitions.topic, definitions.broker, definitions.group, definitions.client_metrics)
    sections = page.split("\n## ")[1:]
    for section, table in zip(sections, tables, strict=True):
        cells = " ".join(re.findall(r"^\| (`.+?`) \|", section, re.MULTILINE))
        assert set(re.findall(r"`([^`=]+)[^`]*`", cells)) == {d.name for d in table().values() if not d.internal}


def test_broker_and_group_configs_have_their_defaults():
    page = config_reference.render()
    assert "| `offsets.retention.minutes` | `10080` | read-only |" in page
    assert "| `share.auto.offset.reset` | `latest` |" in page


def test_every_topic_config_is_explained_in_one_sentence():
    meanings = config_reference.meanings()
    for name in definitions.topic():
        assert re.findall(r"\.(?: |$)", meanings[name]) == ["."], name
