"""What `tautolog test --init` concludes from its runs, and the broker of a test."""

import json
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from support.broker.whole_broker import WholeBroker
from tautolog.local.programs.addresses import redirect
from tautolog.local.programs.contacts import Contacts
from tautolog.local.programs.faults import Route
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.testing.application.load import Load
from tautolog.testing.application.setup import diagnosis, watching
from tautolog.testing.application.setup.findings import Ids, id_field, varying
from tautolog.testing.application.setup.proposals import after_restart, proposals
from tautolog.testing.application.setup.sampling import FILE, Output, Sample, Sampled
from tautolog.testing.application.setup.service import Service
from tautolog.testing.application.setup.survey import Survey, Surveyor, proposed_input
from tautolog.testing.application.setup.watching import Trouble

SAMPLE = Sample(topics=["orders"], value='{"amount": 5, "order": {n}}')
SENT = [
    Load(None, "orders", 3, SAMPLE.value, None, {}).record(number)._replace(offset=number) for number in range(1, 25)
]


def lines(results):
    return [Output(FILE, "done", [json.dumps(result).encode() for result in results], is_chosen=True)]


def test_ids_are_checked_only_if_each_record_has_one_result():
    assert id_field(SAMPLE, SENT, lines(range(1, 25))) == Ids("order", are_ordered=True)
    assert id_field(SAMPLE, SENT, lines(range(24, 0, -1))) == Ids("order", are_ordered=False)
    for results in (range(1, 25, 2), [*range(1, 25), 1], range(2, 26)):
        assert id_field(SAMPLE, SENT, lines(results)) is None


def test_json_lines_with_the_id_of_each_record_need_no_comparison():
    assert id_field(SAMPLE, SENT, lines({"order": number} for number in range(1, 25))) == Ids("order", are_ordered=True)
    assert id_field(SAMPLE, SENT, lines({"total": number} for number in range(1, 25))) is None


@pytest.mark.parametrize(
    ("settings", "addresses", "client"),
    [
        ({"env": {"REDIS_HOST": "127.0.0.1", "REDIS_PORT": "61"}}, ["127.0.0.1:61"], "redis-cli -h 127.0.0.1 -p 61 "),
        ({"dependencies": {"cache": "127.0.0.1:6379"}}, [], "redis-cli -h 127.0.0.1 -p 6379 "),
        ({"dependencies": {"redis": "127.0.0.1:61", "db": "127.0.0.1:62"}}, [], "psql "),
    ],
)
def test_examples_use_the_client_of_the_programs_server(settings, addresses, client):
    survey = Survey(Service(commands={}, **settings), SAMPLE, servers=addresses, runs=[Sampled(SENT, [], addresses)])
    examples = {key: value for new in proposals(survey, {}) for key, value in new.options.items()}
    assert [examples[key][: len(client)] for key in ("results-command", "reset")] == [client] * 2


def test_no_field_is_ignored_if_the_rest_would_prove_nothing():
    def run(shift, state):
        return lines({"at": number + shift, "state": state(number)} for number in range(5))

    assert varying(run(0, str), Sampled([], run(100, str), [])) == (["done:at"], [], [])
    assert varying(run(0, callable), Sampled([], run(100, callable), [])) == ([], [], ["done"])


def test_server_is_a_dependency_only_if_a_proxy_can_take_its_place():
    service = Service(
        commands={"shop": ["shop", "redis://localhost:61"]}, env={"SHOPDB_PORT": "62", "FAR": "192.0.2.1:64"}
    )
    survey = Survey(service, SAMPLE, servers=["127.0.0.1:61", "127.0.0.1:62", "127.0.0.1:63", "192.0.2.1:64"])
    found = [
        (new.is_question, new.options["dependency"]) for new in proposals(survey, {}) if "dependency" in new.options
    ]
    assert found == [
        (True, {"server63": "10063:127.0.0.1:63"}),
        (True, {"server64": "192.0.2.1:64"}),
        (False, {"redis": "127.0.0.1:61", "shopdb": "127.0.0.1:62"}),
    ]


def test_hard_coded_address_needs_no_edit():
    survey = Survey(Service(commands={}), SAMPLE, servers=["127.0.0.1:63"])
    assert "run the server on port 10063 instead, and write 63:127.0.0.1:10063" in str(proposals(survey, {}))


def test_server_whose_host_and_port_are_apart_gets_a_proxy():
    env = {"PGHOST": "localhost", "PGPORT": "61", "DSN": "dbname=shop host=127.0.0.1 port=61", "COUNT": "61"}
    far = {"FAR": "host=192.0.2.1 port=61", "FAR_HOST": "192.0.2.1", "FAR_PORT": "61"}
    commands = [["shop", "--db-host", "localhost", "--db-port=61"], ["shop", "Host=localhost;Port=61;Size=61"]]
    proxy = {"db": Route("127.0.0.1", 61, 99)}
    assert [redirect(words, {}, proxy)[0] for words in commands] == [
        ["shop", "--db-host", "127.0.0.1", "--db-port=99"],
        ["shop", "Host=127.0.0.1;Port=99;Size=61"],
    ]
    moved = {"PGHOST": "127.0.0.1", "PGPORT": "99", "DSN": "dbname=shop host=127.0.0.1 port=99", "COUNT": "61"}
    assert redirect([], env | far, proxy)[1].items() >= (moved | far).items()
    survey = Survey(Service(commands={}, env={"DSN": env["DSN"]}), SAMPLE, servers=["127.0.0.1:61"])
    assert [new.is_question for new in proposals(survey, {}) if "dependency" in new.options] == [False]


def dependencies(survey):
    return [
        (new.is_question, *new.options["dependency"].values())
        for new in proposals(survey, {})
        if "dependency" in new.options
    ]


@pytest.mark.parametrize(
    ("setting", "port", "redirected"),
    [
        ("postgresql+psycopg://shop:1234@localhost/shop", 5432, "postgresql+psycopg://shop:1234@127.0.0.1:99/shop"),
        ("-Durl=jdbc:sqlserver://localhost;user=sa", 1433, "-Durl=jdbc:sqlserver://127.0.0.1:99;user=sa"),
        ("jdbc:oracle:thin:@localhost:1521:shop", 1521, "jdbc:oracle:thin:@127.0.0.1:99:shop"),
        ("shop:1234@tcp(localhost:3306)/shop", 3306, "shop:1234@tcp(127.0.0.1:99)/shop"),
        ("port=61 host=localhost", 61, "port=99 host=127.0.0.1"),
    ],
)
def test_address_in_a_setting_is_a_question_until_its_use_is_known(setting, port, redirected, monkeypatch):
    monkeypatch.setenv("INHERITED", "http://localhost:62")
    service = Service(commands={"shop": [setting, "--listen=127.0.0.1:63", "localhost:9092"]})
    survey = Survey(service, SAMPLE, ports=[63], runs=[Sampled(SENT, lines([1]), [])])
    assert dependencies(survey) == [(True, f"localhost:{port}")]
    survey.is_traced = True
    assert dependencies(survey) == []
    survey.servers = [f"127.0.0.1:{port}", f"[::1]:{port}"]
    assert dependencies(survey) == [(False, f"127.0.0.1:{port}")]
    assert redirect([setting], {}, {"db": Route("127.0.0.1", port, 99)})[0] == [redirected]


def test_web_proxy_of_the_shell_becomes_no_dependency_by_itself(monkeypatch):
    monkeypatch.setenv("https_proxy", "http://127.0.0.1:61")
    [(is_question, _)] = dependencies(Survey(Service(commands={}), SAMPLE, servers=["127.0.0.1:61"]))
    assert is_question


@pytest.mark.parametrize(("has_group", "has_committed"), [(False, False), (True, False), (True, True)])
def test_late_start_is_offered_only_to_a_program_that_commits(has_group, has_committed):
    survey = Survey(Service(commands={}), SAMPLE, reads=["orders"], runs=[Sampled(SENT, lines([1]), [])])
    assert "either processes all records again" in after_restart(survey)
    survey.starts_at_end, survey.has_group, survey.has_committed = True, has_group, has_committed
    assert "at the end" in after_restart(survey)
    assert ("late-start" in str(proposals(survey, {}))) == has_committed


@pytest.mark.parametrize(
    ("writes", "expected"),
    [
        ({"keyed": ["invoices"], "leader": [], "orders": ["keyed", "invoices"], "replies": None}, ["orders"]),
        ({"orders": ["invoices"], "refunds": ["invoices"]}, ["orders", "refunds"]),
        ({"left": [], "right": []}, ["left", "right"]),
    ],
)
def test_input_is_known_by_what_the_sample_does_in_each_topic(writes, expected, tmp_path):
    """`writes` has the topics that the program writes for a sample in each topic, or None if it crashes."""

    class Scripted(Surveyor):
        def _started(self, _service):
            usual = {"fixed_partitions": lambda: 0, "has_missed_input": lambda: False}
            return nullcontext(Mock(reads=list(writes), written=[], contacts=Contacts(), **usual))

        def _send(self, sample, watch):
            watch.written = writes[sample.topics[0]]
            if watch.written is None:
                raise Trouble
            return Sampled(SENT, lines(watch.written), [])

    survey = Survey(Service(commands={}), Sample(value="{n}"))
    Scripted(survey, tmp_path, Mock(), Mock()).run()
    assert survey.sample.topics == expected


def test_behaviour_outweighs_the_name_of_a_topic():
    assert proposed_input(["shop-orders", "leader"], ["shop"], ["leader"]) == ["shop-orders"]
    assert proposed_input(["orders-in", "orders"], [], ["orders-in", "orders"], ["orders"]) == ["orders-in"]


def test_what_only_the_user_knows_is_never_set():
    survey = Survey(
        Service(commands={}), SAMPLE, runs=[Sampled(SENT, [Output(FILE, "done", [b"1"])], [])], starts_at_end=True
    )
    found = proposals(survey, {})
    assert {key for new in found if not new.is_question for key in new.options} == {"topic"}
    assert {key for new in found if new.is_question for key in new.options} >= {
        "results",
        "allow",
        "reset",
        "dead-letters",
    }


@pytest.mark.parametrize(
    ("reads", "own", "expected"),
    [
        (["orders", "later"], ["later"], ["orders"]),
        (["orders", "payments"], ["orders", "payments"], ["orders", "payments"]),
        (["shop.new", "shop.retry", "shop.dlq"], ["shop.new", "shop.retry", "shop.dlq"], ["shop.new"]),
        (["orders", "dead-letters"], ["orders"], ["orders"]),
        (["shop.dlq"], [], ["shop.dlq"]),
        (["orders", "payment-failed", "deadlines"], [], ["orders", "payment-failed", "deadlines"]),
    ],
)
def test_topics_that_a_program_fills_itself_are_no_input(reads, own, expected):
    assert proposed_input(reads, [], own) == expected


def test_login_that_is_refused_during_a_look_is_not_taken_for_a_missing_one(monkeypatch):
    monkeypatch.setattr(watching, "START_POLL_S", 0)
    monkeypatch.setattr(watching, "Processes", lambda _: Mock(ports=[], busy_at=0))
    answers = {"programs.servers": ([], False), "backlog": [], "programs.events": (0, [])}
    kafka = Mock(ask=lambda question, *_: answers[question])
    # The program tries just after the first of these two questions.
    kafka.contacts = Mock(side_effect=lambda: Contacts(mechanism="PLAIN" * kafka.complaints.called))
    kafka.complaints = Mock(side_effect=lambda: ["login-refused user=shop"] * kafka.contacts.called)
    service = Mock(dependencies={}, env={}, commands={}, has_login=True, program=lambda _: Mock(output=""))
    watch = watching.Watch(service, kafka, lambda _: None)
    with pytest.raises(Trouble, match="refuses the program's login"):
        watch.until_started([], 60, is_patient=False)


def test_diagnosis_names_a_mechanism_that_the_broker_lacks_and_a_real_kafka():
    assert "--login has only PLAIN" in diagnosis.refused_at_once(Contacts(mechanism="GSSAPI"), [], has_login=False)
    assert diagnosis.other_kafkas(["192.0.2.1:9092", "127.0.0.1:5432", "127.0.0.1:9090"]) == ["192.0.2.1:9092"]


def test_last_lines_have_the_reason_and_no_stack():
    output = "--- shop #1 starts\nCaused by: no table\n" + "".join(f"\tat a.B.c{line}\n" for line in range(99))
    output += "--- shop #1 has ended (exit code 1)\n--- shop #2 starts\nbanner\n"
    assert diagnosis.last_lines(output, "shop #1") == ["Its last lines:", "  Caused by: no table"]


def test_broker_deletes_nothing_by_retention_unless_the_user_asks_for_it():
    def first_offset(configs):
        world = WholeBroker(**Service(commands={}, configs=configs).settings())
        world.ask(requests.create_topic("orders", 1, {"retention.ms": "1"}), 7)
        world.ask(requests.produce("orders", build([(None, b"old")], timestamp=1)), 9)
        while world.monotonic_ms < 400_000:
            world.monotonic_ms = max(world.monotonic_ms + 2000, world.broker.next_wake())
            world.broker.wake(world.now())
            world.settle()
        return world.ask(requests.list_offsets("orders", -2), 5).topics[0].partitions[0].offset

    assert (first_offset({}), first_offset({"log.retention.hours": "1"})) == (0, 1)
