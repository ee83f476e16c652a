"""The fixture `project`."""

import pytest

from support.simulated_projects import Project


@pytest.fixture
def project(tmp_path, monkeypatch):
    made = Project(tmp_path, monkeypatch)
    yield made
    made.close()
