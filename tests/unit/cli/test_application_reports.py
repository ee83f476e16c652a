"""The reports of `tautolog test` have no passwords, and no old one survives a failed start."""

import json
from unittest.mock import Mock
from xml.etree import ElementTree as ET

import pytest
from click.testing import CliRunner

from support.command import command
from tautolog.cli.testing.application import command as application
from tautolog.cli.testing.application.reports import Verdict
from tautolog.local.supervised import ENDED
from tautolog.testing.application.passwords import Passwords

GREEN = '<testsuites><testsuite tests="1" errors="0" failures="0"/></testsuites>'


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [
        "PGPASSWORD=s3cret psql",
        "psql 'host=db password=s3cret'",
        "psql postgresql://shop:s3cret@db/shop",
        "redis://:s3cret@cache",
        "jdbc:postgresql://db:5432/shop?password=s3cret&ssl=true",
        "Server=db;Pwd=s3cret;",
        "shop:s3cret@tcp(db:3306)/shop",
        "-Dspring.datasource.password=s3cret",
        "--db-pass s3cret",
        'PlainLoginModule required username="shop" password="s3cret";',
        '{"api_key": "s3cret"}',
        'sasl.jaas.config=PlainLoginModule required user_shop="s3cret";',
        "curl -u shop:s3cret http://shop",
        "curl -H 'Authorization: Bearer s3cret'",
        "mysql -ushop -ps3cret shop",
        "redis-cli -p 6379 -a s3cret keys",
    ],
)
def test_password_is_hidden_in_its_place_and_wherever_it_is_printed(text):
    assert "s3cret" not in Passwords([]).hide(text)
    assert Passwords([text]).hide("the login s3cret fails") == "the login *** fails"


def test_parts_of_a_password_are_hidden_where_pytest_has_shortened_a_value():
    hide = Passwords([], {"DB_PASSWORD": "s3cret-and-long"}).hide
    assert hide("'login s3cret-a...nd-long fails' waits...") == "'login ***...*** fails' waits..."


def test_what_was_not_tried_follows_the_verdicts_line(capsys):
    Verdict("billing", moments=["after_commit"], not_tried=["recovery was not tested"]).show()
    line = "holds, with faults at these moments: after_commit"
    assert capsys.readouterr().out.splitlines() == [line, "not tried:", "  recovery was not tested"]


def test_password_of_the_environment_is_hidden():
    variables = {"DB_PASSWORD": "two words", "URL": "amqp://shop:p%40ssword@queue", "PWD": "/home/shop"}
    assert Passwords([], variables).hide("two words, p@ssword, /home/shop") == "***, ***, /home/shop"


@pytest.mark.parametrize(
    "text",
    [
        "record '7' is lost (key 'key-1', offset 3 of partition 0 of orders)",
        "the results differ when the service is killed (kill at before_request of db)",
        "PGPASSWORD=$SECRET psql http://127.0.0.1:8080/users/a@b",
        "2 passed, sasl.jaas.config = null, ssl.key.password = null",
        '{"cert_auth": false, "token": null}',
    ],
)
def test_other_text_stays(text):
    assert Passwords([text]).hide(text) == text


def test_password_that_is_a_usual_word_is_hidden_only_in_its_place():
    text = "psql postgresql://postgres:postgres@db/test"
    assert Passwords([text]).hide(text) == "psql postgresql://***:***@db/test"


@pytest.mark.parametrize(
    "arguments",
    [
        ["--junit-xml", "report.xml", "true"],
        ["--no-such-option", "1", "--junit-xml=report.xml", "--", "true"],
        ["--seeds", "0", "--junit-xml", "report.xml", "true"],
        ["--config", "missing.toml", "--junit-xml", "report.xml"],
        ["--junit-xml", "report.xml", "--env", "A", "true"],
        ["--junit-xml", "report.xml", "--schemas", "missing.json", "true"],
        [],
    ],
)
def test_failed_start_replaces_a_green_report(tmp_path, monkeypatch, arguments):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "report.xml").write_text(GREEN)
    (tmp_path / "tautolog.toml").write_text('topics = "orders"\njunit_xml = "report.xml"')
    assert command("test", *arguments)[0] in {2, 64}
    assert ET.parse(tmp_path / "report.xml").find("testsuite").get("errors") == "1"


def test_report_fails_while_the_test_runs(tmp_path, monkeypatch):
    """So it also fails if a CI system kills the test."""
    report, seen = tmp_path / "report.xml", []
    report.write_text(GREEN)

    def run(_options):
        seen.append(ET.parse(report).find("testsuite").get("errors"))
        return application.Verdict("billing", seconds={0: 1.0})

    monkeypatch.setattr(application, "_test", run)
    assert command("test", "--results", "done", "--junit-xml", report, "true")[0] == 0
    assert (seen, ET.parse(report).find("testsuite").get("errors")) == (["1"], "0")


def test_logs_stay_if_the_brokers_end(monkeypatch, tmp_path):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setattr(application, "_service", lambda _: Mock(kafka=Mock(side_effect=RuntimeError(ENDED))))
    _, text = command("test", "--results", "done", "true")
    [folder] = tmp_path.iterdir()
    assert f"the logs in {folder}" in text


def test_announcements_go_to_standard_error_at_once(capsys):
    def assert_survives(*_, **__):
        say = program.report_to.call_args.args[-1]
        say("about 2 minutes")
        assert capsys.readouterr() == ("", "about 2 minutes\n")
        return {}

    program = Mock(assert_survives=assert_survives)
    options = application.test.make_context("test", ["--json", "true"]).params
    assert application._run(program, Mock(), 1, options, list).code == 0


@pytest.mark.slow
def test_announcements_have_no_passwords(monkeypatch):
    def announce(setting):
        setting.deadline.say("violated: s3cret is lost")
        raise RuntimeError("enough")

    monkeypatch.setattr("tautolog.testing.application.checks.by_ids", announce)
    options = ["--topic", "orders", "--results", "done", "--env", "PASSWORD=s3cret", "sleep", "60"]
    assert "violated: *** is lost" in CliRunner().invoke(application.test, options).output


HUNG = "the service hung after reset at before_request of db"


def test_verdict_and_reports_say_that_the_service_has_not_recovered(tmp_path, monkeypatch):
    monkeypatch.setattr(application, "_test", lambda _: application.Verdict("billing", not_recovered=[HUNG]))
    options = "test", "--results", "done", "--junit-xml", tmp_path / "report.xml"
    code, text = command(*options, "true")
    assert (code, text.startswith("holds"), text.splitlines()[0].endswith(f"; but {HUNG}")) == (0, True, True)
    assert json.loads(command(*options, "--json", "true")[1])["not_recovered"] == [HUNG]
    assert ET.parse(tmp_path / "report.xml").find("testsuite/testcase/skipped").get("message") == HUNG
    assert command(*options, "--require", "speed", "true")[0] == 64


@pytest.mark.parametrize(("code", "shows_output"), [(1, False), (2, True)])
def test_report_begins_with_the_verdict(monkeypatch, code, shows_output):
    verdict = application.Verdict(
        "billing", code, failure="why", warnings=["beware"], output="started", log="output.log"
    )
    monkeypatch.setattr(application, "_test", lambda _: verdict)
    text = CliRunner().invoke(application.test, ["--results", "done", "true"]).output
    assert text.splitlines()[0].endswith(": why")
    assert ("beware" in text, "output.log" in text, "started" in text) == (True, True, shows_output)
