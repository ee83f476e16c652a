"""The sizes and seeds of tests: small and fixed by default, full and fresh at night.

`TAUTOLOG_TEST_SEED=N` makes a run a nightly one, and N is its first seed. So the variable and the name of a test repeat a failure.
Use these functions in test files and in `conftest.py`, because `make nightly` looks there for the tests that have a full size.
"""

import os
from itertools import product
from random import Random

import pytest

VARIABLE = "TAUTOLOG_TEST_SEED"
FIRST_SEED = int(os.environ.get(VARIABLE, "0"))


def size(small, full):
    """A number, a list of cases or any other value that is larger at night."""
    return full if VARIABLE in os.environ else small


def every(step, cases):
    """Every `step`-th case by default, and all cases at night."""
    return list(cases)[:: size(step, 1)]


def matrix(*axes):
    """The fewest combinations that have each value of each axis by default, and all combinations at night."""
    diagonal = [tuple(axis[index % len(axis)] for axis in axes) for index in range(max(map(len, axes)))]
    return size(diagonal, list(product(*axes)))


def seeds(small, full=None):
    """`range(small)` by default. At night, `full` fresh seeds; choose as many as run in about a minute."""
    return range(FIRST_SEED, FIRST_SEED + size(small, full or small))


def one_of(cases):
    """A list with the case that the seed chooses. It is the full size of a test whose cases need many minutes each."""
    return [Random(FIRST_SEED).choice(list(cases))]


def needs_minutes(minutes):
    """Marks a test whose full size needs more than five minutes. `make nightly` starts it only if that much time is left."""
    return pytest.mark.timeout(size(1200, 180 * minutes))


def sweep(*, each=()):
    """Marks a test whose cases sweep over seeds, sizes or combinations. With `--sample`, only two cases run.

    More cases run if that is needed for each value of the arguments in `each`, such as "store" or "case.store". A case
    that stands for one bug, guide, proof or recorded conversation is no sweep. No case may depend on another one.
    """
    return pytest.mark.sweep(each=each)


def nightly_search(cases):
    """Marks a test as one of the searches, which get a third of each night. The summary calls its cases `cases`."""
    return pytest.mark.nightly_search(cases)
