"""Unusual characters in configs and in the log."""

import logging

from tautolog.cli import logs
from tautolog.core.configs.broker import BrokerConfig


def test_password_that_is_no_text_is_refused():
    assert BrokerConfig.check({"sasl.jaas.config": "\udcff"}) == "The value of sasl.jaas.config is not valid UTF-8"


def test_name_cannot_forge_a_line_of_the_log():
    record = logging.makeLogRecord({"msg": "group a\ndenied\rdenied\x1b[1G"})
    assert logs.PlainLines().format(record) == "group a\\ndenied\\rdenied\\x1b[1G"
