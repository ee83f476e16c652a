"""A misspelt hook of a rule is refused when the class is defined, but a rule may have methods of its own."""

import pytest

from tautolog.invariants.observer import Rule


@pytest.mark.parametrize(
    ("name", "hook"),
    [
        ("apending", "appending"),
        ("appended", "appending"),
        ("committed", "committing"),
        ("on_advanced", "advanced"),
        ("recieved", "received"),
    ],
)
@pytest.mark.parametrize("is_inherited", [False, True])
def test_misspelt_hook_is_refused(name, hook, is_inherited):
    methods = {name: lambda _self, _subject, _detail: None}
    bases = (Rule,)
    if is_inherited:
        bases = (type("Mixin", (), methods), Rule)
        methods = {}
    with pytest.raises(TypeError, match=rf"Own\.{name} is no hook.* Did you mean {hook}\?"):
        type("Own", bases, methods)


def test_rule_may_have_methods_of_its_own():
    class Own(Rule):
        def look(self, node):
            return [self.lead(replica) for replica in node.replicas.values()]

        def lead(self, replica):
            """It is similar to `leading`, but the rule uses it."""

        def looks(self, node):
            """It is similar to a hook that the rule has."""

        def close(self):
            """It is similar to `closed`, but takes other arguments."""

        def summary(self, node):
            """It is similar to no hook."""

    assert issubclass(Own, Rule)
