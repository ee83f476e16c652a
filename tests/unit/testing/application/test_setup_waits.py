"""How long `tautolog test --init` waits for a program, and when it starts over. The program and the clock are simulated."""

import math
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from tautolog.client.backlog import Standing
from tautolog.local.programs.contacts import Contacts
from tautolog.testing.application.setup import sampling, survey, watching
from tautolog.testing.application.setup.proposals import described, proposals
from tautolog.testing.application.setup.sampling import RECORDS, REQUESTS, Sample
from tautolog.testing.application.setup.service import Service

ORDERS = {"topics": ["orders"], "value": "{n}"}


class World:
    """A broker, a shell, and a program that begins to read at the end of `orders` after `start_s`, and stores a row for each record."""

    connects = True

    def __init__(self, start_s=0, flush_s=0, partitions=3, groups=("shop",)):
        self.now, self.start_s, self.flush_s, self.partitions, self.groups = 0, start_s, flush_s, partitions, groups

    def sleep(self, seconds):
        self.now += seconds

    def kafka(self, service):
        self.service, self.reads_at, self.sent = service, self.now + self.start_s, []
        contacts = Contacts(connections=1, groups=list(self.groups), unknown_topics=["orders"])
        if not self.connects:
            contacts = Contacts()
        return nullcontext(Mock(ask=self.ask, bootstrap=":1", contacts=lambda: contacts, complaints=list, notices=list))

    def ask(self, command, *_):
        exists = bool(self.service.topics or self.sent)
        reads = exists and self.now >= self.reads_at
        skipped = sum(at < self.reads_at for at, _, _ in self.sent)
        return {
            "partitions": self.service.partitions * exists,
            "backlog": [Standing("orders", number, 0, reads, reads, reads, 0) for number in range(self.partitions)],
            "programs.servers": (["127.0.0.1:1"], True),
            "programs.events": (0, []),
            "programs.state": {"starts_at_end": True, "reads": [("orders", 0, skipped)] * reads},
        }[command]

    def produce(self, _ask, records):
        self.sent += ((self.now, record.partition, record.value) for record in records)
        return records

    def run(self, line, *_):
        if line != "select":
            self.sent.append((self.now, 0, line.encode()))
            return [b"accepted"]
        flushed = self.now - self.flush_s
        return [row for at, number, row in self.sent if self.reads_at <= at <= flushed and number < self.partitions]


class Polling(World):
    """Before its first fetch, the program asks for the ends of its partitions again and again."""

    def ask(self, command, *arguments):
        if command == "backlog" and arguments[0] and not self.sent and self.now < self.reads_at:
            return [Standing("orders", number, 0, *[True] * 3, -1, is_only_polled=True) for number in range(3)]
        return super().ask(command, *arguments)


class BatchReader(Polling):
    def produce(self, ask, records):
        self.reads_at = min(self.reads_at, self.now)
        return super().produce(ask, records)


@pytest.fixture
def surveyed(monkeypatch, tmp_path):
    def run(world, **sample):
        for module in (watching, sampling):
            monkeypatch.setattr(module, "time", Mock(monotonic=lambda: world.now, sleep=world.sleep))
        monkeypatch.setattr(watching, "Processes", lambda _: Mock(ports=set(), busy_at=0))
        monkeypatch.setattr(sampling, "produce", world.produce)
        monkeypatch.setattr(sampling.elsewhere, "files", lambda *_: [])
        monkeypatch.setattr(Service, "kafka", lambda service, _: world.kafka(service))
        monkeypatch.setattr(Service, "program", lambda *_: Mock(output="", log=Path("log")))
        monkeypatch.setattr(Service, "shell", lambda *_: world)
        found = survey.Survey(Service(commands={}), Sample(commands={"command": "select"}, **sample))
        survey.Surveyor(found, tmp_path, Mock(), Mock()).run()
        return found

    return run


def rows(found):
    assert not found.trouble
    return len(found.runs[0].outputs[0].results)


def test_sleeping_program_gets_the_whole_start_timeout(surveyed):
    assert rows(surveyed(World(start_s=40), start_timeout_s=50, **ORDERS)) == RECORDS


@pytest.mark.parametrize("sample", [ORDERS, {"value": "{n}"}], ids=["named topic", "guessed topic"])
def test_reader_that_fetches_only_if_records_wait_gets_the_sample(surveyed, sample):
    assert rows(surveyed(BatchReader(start_s=math.inf, groups=()), **sample)) == RECORDS


@pytest.mark.parametrize("start_s", [20, 100])
def test_slow_consumer_that_only_seemed_to_be_such_a_reader_gets_the_sample_again(surveyed, start_s):
    assert rows(surveyed(Polling(start_s=start_s, groups=()), **ORDERS)) == RECORDS


def test_member_that_never_fetches_may_have_an_old_client(surveyed):
    trouble = surveyed(World(start_s=math.inf)).trouble
    assert ("upgrade its Kafka client" in trouble, "--topic" in trouble) == (True, False)


@pytest.mark.parametrize(("sample", "may_be_lazy"), [({}, True), (ORDERS, False)])
def test_program_that_has_not_connected_may_wait_for_its_first_input(surveyed, sample, may_be_lazy):
    world = World(start_s=math.inf)
    world.connects = False
    before, _, after = surveyed(world, **sample).trouble.partition("If its address is wrong")
    assert ("--load-command" in before, "KAFKA_BOOTSTRAP_SERVERS" in after) == (may_be_lazy, True)


def test_wait_for_a_flush_ends_when_the_results_are_there(surveyed):
    world = World(flush_s=15)
    [output] = surveyed(world, **ORDERS).runs[0].outputs
    assert described(output).startswith("The output of results-command has got 24 lines")
    assert world.now < 20


def test_requests_are_repeated_for_a_consumer_that_has_joined_too_late(surveyed):
    assert rows(surveyed(World(start_s=8), load_command="post {n}")) == REQUESTS


def test_topic_that_a_consumer_has_missed_is_created_even_if_a_request_would_create_it(surveyed):
    assert surveyed(World(), load_command="post {n}").missing == ["orders"]


@pytest.mark.parametrize(("read", "proposed"), [(1, [1]), (3, [])])
def test_input_gets_only_the_partitions_that_the_program_reads(surveyed, read, proposed):
    found = surveyed(World(partitions=read, groups=()), **ORDERS)
    assert rows(found) == RECORDS
    assert [new.options["partitions"] for new in proposals(found, {}) if "partitions" in new.options] == proposed
