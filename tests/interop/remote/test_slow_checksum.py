"""A broker that has to compute checksums in plain Python says so."""

import pytest

from tautolog.local.served import Served


@pytest.mark.parametrize("hidden", [False, True])
def test_start_warns_without_the_library(tmp_path, monkeypatch, hidden):
    if hidden:
        (tmp_path / "sitecustomize.py").write_text("import sys; sys.modules['google_crc32c.cext'] = None")
        monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with Served(tmp_path / "broker") as served:
        assert ("google-crc32c is missing" in served.log_text()) is hidden
