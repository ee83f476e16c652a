"""Random choices: independent streams, and fixed values for each seed."""

from tautolog.sim.choices import DrawnStream, Seeded, SeededStream

FROZEN = [681799, 892632, 351620, 769204]


def some_decisions(choices):
    network, faults = choices.stream("network"), choices.stream("faults")
    return (
        [network.below(1000) for _ in range(5)],
        [faults.between(-3, 3) for _ in range(5)],
        faults.happens(500_000),
        faults.some([1, 2, 3, 4], 500_000),
        network.uuid(),
        faults.pick(["x", "y"]),
    )


def test_generator_is_splitmix64():
    # the reference implementation gives these numbers for the state BLAKE2b("0/any")
    stream = SeededStream(0, "any")
    assert [stream.below(1 << 64) for _ in range(3)] == [
        3187803652273347183,
        8989036345765999388,
        7104767022053687596,
    ]


def test_values_of_a_seed_never_change():
    # a seed printed today must replay tomorrow, on any machine and any Python
    stream = Seeded(7).stream("network")
    assert [stream.below(1_000_000) for _ in range(4)] == FROZEN


def test_same_seed_gives_the_same_choices():
    assert some_decisions(Seeded(3)) == some_decisions(Seeded(3))
    assert some_decisions(Seeded(3)) != some_decisions(Seeded(4))


def test_streams_are_independent():
    plain, busy = Seeded(5), Seeded(5)
    busy.stream("faults").below(10)
    assert plain.stream("network").uuid() == busy.stream("network").uuid()


def test_drawn_choices_come_from_the_given_function():
    asked = []

    def draw(name, bound):
        asked.append((name, bound))
        return bound - 1

    stream = DrawnStream("disk", draw)
    assert (stream.below(4), stream.below(1), stream.between(5, 6)) == (3, 0, 6)
    assert asked == [("disk", 4), ("disk", 2)]


def test_certain_results_use_no_choice():
    stream = DrawnStream("any", None)
    assert not stream.happens(0)
    assert stream.happens(1_000_000)


def test_choices_are_uniform():
    stream = Seeded(1).stream("even")
    counts = [0] * 10
    for _ in range(20_000):
        counts[stream.below(10)] += 1
    assert all(1800 < count < 2200 for count in counts)
