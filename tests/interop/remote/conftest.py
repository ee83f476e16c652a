"""Real object stores. No test here can reach a cloud: the variables of the user are removed, and those of the tests name 127.0.0.1."""

import os
import secrets

import pytest

from support.servers import s3_server
from tautolog.local.ports import free_port


@pytest.fixture(autouse=True)
def point_at(monkeypatch):
    """`point_at(port)` makes this port of 127.0.0.1 the S3 server. At first it is a closed one."""
    for name in [name for name in os.environ if name.startswith(("AWS_", "AZURE_", "GOOGLE_"))]:
        monkeypatch.delenv(name)

    def point(port):
        for name, value in s3_server.environment(port).items():
            monkeypatch.setenv(name, value)

    point(free_port())
    return point


@pytest.fixture(scope="session")
def _s3(tmp_path_factory):
    if s3_server.find() is None:
        pytest.skip(s3_server.MISSING)
    with s3_server.S3Server(tmp_path_factory.mktemp("s3")) as server:
        yield server


@pytest.fixture
def s3(_s3, point_at):
    """The S3 server. Its `url` is a new prefix for each test."""
    point_at(_s3.port)
    _s3.url = f"s3://{s3_server.BUCKET}/tests/{secrets.token_hex(4)}"
    return _s3


@pytest.fixture(params=["directory", "s3"])
def url(request, tmp_path):
    """The address of an empty store of each kind."""
    return request.getfixturevalue("s3").url if request.param == "s3" else str(tmp_path / "store")
