"""The console hides a secret also if the broker has sent it."""

import pytest

from tautolog.client.admin.configs import Config
from tautolog.console.settings import config_row


@pytest.mark.parametrize(
    ("name", "value", "sensitive", "hidden"),
    [
        ("plugin.setting", "a", True, True),
        ("listener.name.out.plain.sasl.jaas.config", "a", False, True),
        ("cloud_storage_secret_key", "a", False, True),
        ("metrics.api.token", "a", False, True),
        ("reporter.url", "https://ann:a@host/", False, True),
        ("reporter.options", "user=ann,password=a", False, True),
        ("delegation.token.max.lifetime.ms", "1", False, False),
        ("listeners", "PLAINTEXT://host:9092", False, False),
    ],
)
def test_secret_is_hidden(name, value, sensitive, hidden):
    row = config_row(name, Config(value, "file", read_only=True, sensitive=sensitive))
    assert (row["value"], row["secret"]) == (None if hidden else value, hidden)
