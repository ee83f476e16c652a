"""Property tests of a part that take many steps. Hypothesis draws and shrinks the choices, and a failure lists the steps.

    @drawn(size(20, 500))
    def test_queue_keeps_its_order(draws):
        queue = Queue(draws.choose("limit", [1, 100]))
        for step in draws.steps(30, {put: 3, take: 1}):
            step()

A `RuleBasedStateMachine` is simpler if each step is a plain call. Use `Draws` if what a step may choose depends on the state, if a fake
decides in the middle of a step whether it fails, or if the steps need weights.
"""

from functools import wraps

from hypothesis import HealthCheck, given, note, settings
from hypothesis import strategies as st

from support.cycles import no_exception_in_a_cycle
from tautolog.sim.choices import SeededStream, Stream

_MILLION = 1_000_000
_EVEN = 256
"""In a larger range, Hypothesis prefers small numbers. Then a rare fault would never happen, and no offset would be near the end of a log."""


class Draws(Stream):
    """The choices of one example. Each shrinks to the first option, the lowest number, or "does not happen".

    Hypothesis keeps only a few thousand choices. So those that are no step, such as the delay of each message or the bytes of a record,
    come from `noise`, of which it draws only the seed.
    """

    def __init__(self, random):
        self._random = random
        self._count = 0
        self.noise = SeededStream(self.below(1 << 16), "noise")

    def __repr__(self):
        return "<these steps>"

    def below(self, bound):
        if bound <= _EVEN:
            return self._random.randrange(bound) if bound > 1 else 0
        part = self.below(_EVEN)
        low, high = part * bound // _EVEN, (part + 1) * bound // _EVEN
        return low + self._random.randrange(high - low)

    def happens(self, per_million):
        if not 0 < per_million < _MILLION:
            return per_million > 0
        return self.below(_EVEN) >= _EVEN - max(round(_EVEN * per_million / _MILLION), 1)

    def choose(self, name, options):
        """Pick an option, and name it in a failure."""
        option = self.pick(options)
        self.detail(f"{name}: {option}")
        return option

    def step(self, text):
        """Name the next step in a failure."""
        self._count += 1
        note(f"{self._count:3}. {text}")

    def detail(self, text):
        """Add a line to the last step, or to the set-up."""
        note(f"       {text}")

    def steps(self, most, actions):
        """Yield up to `most` of the `actions`, which are functions, or map functions to their weights. A failure lists their names."""
        weights = actions if isinstance(actions, dict) else dict.fromkeys(actions, 1)
        # The first option is no step at all, so that Hypothesis can take each step out of a failure.
        options = [None, *(action for action, weight in weights.items() for _ in range(weight))]
        for _ in range(most):
            if (action := self.pick(options)) is not None:
                self.step(getattr(action, "func", action).__name__.strip("_").replace("_", " "))
                yield action


def drawn(examples):
    """Run a test with so many examples of its argument `draws`. The first one has only the simplest choices."""

    def decorate(test):
        @wraps(test)
        def example(*args, **kwargs):
            with no_exception_in_a_cycle():
                test(*args, **kwargs)

        # Each example of such a test is large, and changes no fixture that the next one needs.
        options = settings(max_examples=examples, suppress_health_check=list(HealthCheck), report_multiple_bugs=False)
        return options(given(draws=st.randoms(use_true_random=False).map(Draws))(example))

    return decorate
