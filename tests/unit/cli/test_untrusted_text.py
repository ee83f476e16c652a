"""Unusual characters in config files and in the log."""

import logging

from tautolog.cli import logs
from tautolog.client.config_files import read_properties, read_settings
from tautolog.core.configs.broker import BrokerConfig
from tautolog.local.brokers import Plan, configure


def test_comment_does_not_continue_in_the_next_line():
    assert read_properties("f", "# old=a \\\nssl.client.auth=required\nb=c\\\n  #d\\\n e\\\\\nf=g") == {
        "ssl.client.auth": "required",
        "b": "c#de\\",
        "f": "g",
    }


def test_password_may_have_each_character(tmp_path):
    settings = read_properties("f", r"ssl.key.password=\ud83d\udd11\u007f")
    paths = configure(Plan(tmp_path, "127.0.0.1", 0, 1, (), (), settings, "never", 1, "info"))
    assert read_settings(paths[1])["ssl.key.password"] == "\U0001f511\x7f"


def test_password_that_is_no_text_is_refused():
    assert BrokerConfig.check({"sasl.jaas.config": "\udcff"}) == "The value of sasl.jaas.config is not valid UTF-8"


def test_name_cannot_forge_a_line_of_the_log():
    record = logging.makeLogRecord({"msg": "group a\ndenied\rdenied\x1b[1G"})
    assert logs.PlainLines().format(record) == "group a\\ndenied\\rdenied\\x1b[1G"
