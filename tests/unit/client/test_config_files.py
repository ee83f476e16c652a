"""Unusual characters in config files."""

from tautolog.client.config_files import read_properties, read_settings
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
