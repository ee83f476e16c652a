"""Which gaps of a test make its verdict unknown, and which are only listed as not tried."""

from __future__ import annotations

import pytest

from tautolog.local.programs.faults import Fault
from tautolog.local.programs.names import MOST_REQUESTS
from tautolog.local.programs.state import CommandState, ProgramState
from tautolog.testing.application.check import Unfinished
from tautolog.testing.application.coverage import Coverage
from tautolog.testing.application.servers import UsedServer, review

DATABASE = UsedServer("127.0.0.1:5432", "db", "127.0.0.1:5432")


def after(*faults, allow=()):
    coverage = Coverage(allow)
    coverage.faults += map(Fault.parse, faults)
    return coverage


def not_tried(coverage):
    coverage.require_no_doubts()
    return "\n".join(coverage.not_tried)


def test_named_moment_without_a_fault_is_a_doubt():
    coverage = after("kill@after_commit")
    coverage.review_moments(["after_commit"])
    assert not_tried(coverage) == ""
    coverage.review_moments(["after_commit", "in_transaction"])
    with pytest.raises(Unfinished, match=r"no fault was injected at in_transaction\..*take it out of --moments"):
        coverage.require_no_doubts()


def test_undeclared_server_is_a_doubt():
    coverage = after("kill@after_commit")
    review([DATABASE], coverage, wants_errors=True)
    with pytest.raises(Unfinished, match=r"add --dependency db=127\.0\.0\.1:5432.*--allow untested-servers"):
        coverage.require_no_doubts()


@pytest.mark.parametrize(
    ("server", "allow", "wants_errors"),
    [(DATABASE, ["untested-servers"], True), (DATABASE, [], False), (DATABASE._replace(is_seen=False), [], True)],
    ids=["allowed", "errors left out", "only in the settings"],
)
def test_undeclared_server_that_is_no_doubt_is_listed_once(server, allow, wants_errors):
    coverage = after("kill@after_commit", allow=allow)
    review([server], coverage, wants_errors=wants_errors)
    assert not_tried(coverage) == server.not_tried


def test_dependency_that_no_fault_has_reached_is_a_doubt():
    coverage = after("kill@after_commit")
    coverage.note_requests("db", 0)
    coverage.review_dependencies(wants_errors=True)
    with pytest.raises(Unfinished, match=r"no fault was injected at db.*--allow untested-servers"):
        coverage.require_no_doubts()


@pytest.mark.parametrize(
    ("fault", "requests", "wants_errors", "words"),
    [
        ("kill@after_commit", 0, False, "no record has caused one"),
        ("outage@from_request:db for 30 s", 0, True, "no record has caused one"),
        ("reset@before_request:db", MOST_REQUESTS, True, f"after the first {MOST_REQUESTS} requests"),
    ],
)
def test_requests_without_faults_are_listed(fault, requests, wants_errors, words):
    coverage = after(fault)
    coverage.note_requests("db", requests)
    coverage.review_dependencies(wants_errors=wants_errors)
    assert words in not_tried(coverage)


def test_command_without_a_chosen_moment_is_listed():
    coverage = after("kill@after_commit of billing")
    coverage.review_commands(ProgramState(commands={"billing": CommandState(), "api": CommandState()}))
    assert not_tried(coverage) == "faults in api: it never reached any of the chosen --moments"


def test_excuse_accepts_only_its_own_doubt():
    coverage = after("kill@after_commit", allow=["idle-instances"])
    coverage.review_commands(ProgramState(commands={"billing": CommandState(unused=1)}))
    assert "1 of the instances of billing" in not_tried(coverage)
    review([DATABASE], coverage, wants_errors=True)
    coverage.review_moments(["in_transaction"])
    with pytest.raises(Unfinished, match=r"(?s)untested-servers.*in_transaction"):
        coverage.require_no_doubts()
