"""The fixtures `project` and `lie`."""

import pytest

from support.lies import parts
from support.simulated_projects import Project
from tautolog.sim.clients.process import ClientProcess


@pytest.fixture
def project(tmp_path, monkeypatch):
    made = Project(tmp_path, monkeypatch)
    yield made
    made.close()


@pytest.fixture
def lie(monkeypatch):
    """`lie(key, change)` calls `change(part, request)` for each partition of a response, or else for the response."""

    def install(key, change, answered=ClientProcess.answered):
        def changed(process, connection, request, response):
            for part in parts(response) if request.key == key else ():
                change(part, request)
            answered(process, connection, request, response)

        monkeypatch.setattr(ClientProcess, "answered", changed)

    return install
