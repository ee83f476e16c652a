"""The simulated confluent-kafka is compared with librdkafka on real brokers."""

from support.confluent.comparison import KEPT, compare, draw
from support.confluent.observer import SCENARIOS, recorded
from support.confluent.real import run_all
from support.sizes import needs_minutes, size


def test_scenarios_see_what_was_recorded():
    assert run_all(sorted(SCENARIOS)) == recorded()


def test_warning_of_close_and_seeks_with_a_late_response_are_the_same_in_the_simulator():
    sequences = [
        "producer transactional: init, transaction begin, fence, produce, poll",
        "consumer error: assign 1, seek 99, seek 0",
        "consumer: subscribe, poll, unsubscribe, seek end, poll, seek beginning",
    ]
    differences = list(compare(sequences, shrinks=False))
    assert not differences, "\n\n".join(differences)


@needs_minutes(20)
def test_generated_sequences_see_the_same_in_the_simulator():
    differences = list(compare(size([], list(recorded(KEPT))) + draw(size(20, 2000))))
    assert not differences, "\n\n".join(differences)
