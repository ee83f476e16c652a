"""The reference page of the configs is complete."""

from tools import config_reference

from tautolog.core.configs import definitions


def test_every_config_has_a_row():
    page = config_reference.render()
    tables = (definitions.topic, definitions.broker, definitions.group, definitions.client_metrics)
    listed = [d for table in tables for d in table().values() if not d.internal]
    assert sum(line.startswith("| `") for line in page.splitlines()) == len(listed)
