"""A user's model of a lock, which tests edit and give to the commands."""

from pathlib import Path

from click.testing import CliRunner

from tautolog.cli.main import tautolog

LOCK = '''\
from tautolog_spec.language import *

Node = Sort("Node")
holds = relation("holds", Node, meaning="the node has the lock")
free = relation("free", meaning="the server may grant the lock")

@action(Node)
def take(node):
    """The node gets the lock."""
    return Step(requires=(when("ASK", free()),), updates=(holds.insert(node), free.remove()))

@action(Node)
def give_back(node):
    """The node returns the lock."""
    return Step(requires=(holds(node),), updates=(holds.remove(node), free.insert()))

one_holder = forall(Node, Node, lambda a, b: (holds(a) & holds(b)) >> (a == b))
exclusive = safety("exclusive", one_holder, meaning="One node has the lock.", source="this test")
taken = auxiliary("taken", forall(Node, lambda n: holds(n) >> ~free()), meaning="A held lock is not free.")

MODEL = Model(
    "lock", "A lock", "", (holds, free), (free.insert(),),
    actions=(take, give_back), invariants=(exclusive, taken),
)
'''


def write_lock(*edits, end=""):
    """Write `lock.py` with these replacements, each of which must fit exactly once."""
    source = LOCK
    for old, new in edits:
        assert source.count(old) == 1, old
        source = source.replace(old, new)
    Path("lock.py").write_text(source + end, encoding="utf-8")


def outcome(*arguments):
    """The exit code, the standard output, and the standard error with the message of a refusal."""
    result = CliRunner().invoke(tautolog, arguments, standalone_mode=False)
    if result.exception is None:
        return result.return_value, result.stdout, result.stderr
    if not hasattr(result.exception, "exit_code"):
        raise result.exception
    return result.exception.exit_code, result.stdout, result.stderr + result.exception.message
