"""The way of a broker's own problems to `cluster health` and the metrics."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from tautolog.client import health
from tautolog.client.reading import own_problems
from tautolog.core.runtime.problems import CONFIG, OwnProblem
from tautolog.net.monitor import health as node_health
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource


@pytest.fixture
def world():
    return ClusterWorld(1).start()


def described(world, names):
    (result,) = world.ask(2, DescribeConfigsRequest([DescribeConfigsResource(4, "2", names)]), 4).results
    return {one.name: one.value for one in result.configs}


def reported(world):
    return list(health.of_reported(own_problems.parse(2, described(world, [CONFIG])[CONFIG])))


def test_problem_is_shown_while_it_lasts_and_only_to_a_client_that_asks(world):
    broker = world.processes[2].broker
    current = [OwnProblem("damaged-segment", "has damage", "restore it", [("t", 0), ("t", 1)])]
    broker.problems.watch(lambda: current)
    advice = f"restore it; {health.CHECK_AGAIN}"
    expected = health.Severity.ERROR, "damaged-segment", "broker 2 has damage", advice, (2,), (("t", 0), ("t", 1))
    assert reported(world) == [health.HealthProblem(*expected)]
    assert node_health.problems(broker)["damaged-segment"] == 2
    assert CONFIG not in described(world, None)
    current.clear()
    assert reported(world) == []
    assert node_health.problems(broker)["damaged-segment"] == 0


def test_many_problems_fit_into_an_answer_and_hide_no_kind(world):
    many = [("t" * 249, index) for index in range(5000)]
    problems = [OwnProblem("damaged-segment", "has damage", "restore it", many)] * 50
    world.processes[2].broker.problems.watch(lambda: [*problems, OwnProblem("disk-full", "is full", "add space")])
    assert {problem.kind for problem in reported(world)} == {"damaged-segment", "disk-full"}


@pytest.mark.parametrize("value", ["{", "7", "[7]", '[{"kind": "x"}]', "[" * 30_000])
def test_unreadable_report_is_not_healthy(value):
    (problem,) = health.of_reported(own_problems.parse(2, value))
    assert (problem.kind, problem.severity) == ("not-checked", health.Severity.UNKNOWN)


def test_broker_that_alone_refuses_the_user_is_not_healthy(world):
    request = DescribeConfigsRequest([DescribeConfigsResource(4, "2", [CONFIG])])
    allowed, refused = world.ask(2, request, 4), world.ask(2, request, 4)
    refused.results[0].error_code = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    (problem,) = health.of_reported(own_problems.of({1: refused, 2: allowed, 3: None}))
    assert (problem.kind, problem.severity, problem.nodes) == ("not-checked", health.Severity.UNKNOWN, (1,))
    assert own_problems.of({1: refused, 2: refused, 3: None}) == [], "Apache Kafka refuses a user for monitoring"


def test_unknown_severity_of_a_newer_broker_is_an_error():
    value = '[{"severity": "fatal", "kind": "new", "text": "burns", "advice": "run", "partitions": [], "more": 1}]'
    (problem,) = health.of_reported(own_problems.parse(2, value))
    assert (problem.kind, problem.severity) == ("new", health.Severity.ERROR)
