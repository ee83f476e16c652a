"""The options that the commands for a cluster share."""

import pytest

from tautolog.cli.errors import Usage
from tautolog.cli.remote import pairs


def test_name_value_pairs():
    assert pairs(("a=b", "c=d=e", "f="), "--config") == {"a": "b", "c": "d=e", "f": ""}
    for text in ("a", "=b"):
        with pytest.raises(Usage, match="write NAME=VALUE"):
            pairs((text,), "--config")
