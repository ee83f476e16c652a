"""A misspelt hook of a rule is refused when the class is defined, but a rule may have methods of its own."""

import pytest

from tautolog.invariants.hook_names import no_hook
from tautolog.invariants.observer import Rule


@pytest.mark.parametrize(
    ("name", "hook"),
    [
        ("apending", "appending"),
        ("appended", "appending"),
        ("append", "appending"),
        ("commited", "committing"),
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
    with pytest.raises(TypeError, match=rf"Own\.{name} is no hook.* Did you mean .*\b{hook}\b"):
        type("Own", bases, methods)


def test_method_that_is_similar_to_no_hook_is_refused_too():
    with pytest.raises(TypeError, match=r"Own\.xyz is no hook, so it would check nothing\. If it is a helper"):
        type("Own", (Rule,), {"xyz": lambda _self: None})


def test_rule_may_have_methods_of_its_own():
    class Own(Rule):
        @no_hook
        def lead(self):
            return self._append()

        def _append(self):
            return 1

    assert Own(None).lead() == 1
