"""Turns a probe into a test that shows the effect of configs.

A probe starts something with the given configs, uses it, and returns what it has seen. A row has the name of a config, a value, what the
probe sees without this value, and what it sees with it. `tests/unit/core/configs/test_evidence.py` collects the names.
"""

import pytest

from tautolog.core.configs import definitions


def shows(*rows, of=None):
    """The probe gets the configs of the broker.

    With `of`, the rows have configs of a "topic" or a "group", and the probe gets these as its second argument. Each row then runs again
    with the broker config from which the default comes.
    """
    cases = []
    for name, *rest in rows:
        cases.append(pytest.param(of, name, *rest, id=f"{of}:{name}" if of else name))
        if of:
            cases += (pytest.param(None, one, *rest, id=one) for one in getattr(definitions, of)()[name].synonyms[:1])

    def make_test(probe):
        def see(settings, own):
            return probe(settings, own) if of else probe(settings)

        defaults = []

        @pytest.mark.parametrize(("place", "name", "value", "usual", "changed"), cases)
        def test(place, name, value, usual, changed):
            assert usual != changed
            given = {name: str(value)}
            if not defaults:
                defaults.append(see({}, {}))
            seen = defaults[0], see({}, given) if place else see(given, {})
            assert seen == (usual, changed), seen

        test.shown = [case.id for case in cases]
        return test

    return make_test
