"""The index and the cache of the ACLs agree with a plain list, while similar ACLs come and go."""

from itertools import count

from support.draws import drawn
from support.sizes import size
from tautolog.campaign.swarm.operators.security import ELSEWHERE, OPERATIONS, applies, permitted
from tautolog.core.metadata.acls import ALL_USERS, Acl, Acls, Filter, Operation, PatternType, Permission, ResourceType

USERS = "User:a", "User:b"
NAMES = "a", "ab", "ac", "abc", "b"
PATTERNS = [*((name, kind) for name in NAMES for kind in PatternType), ("*", PatternType.LITERAL)]


def assert_agree(acls, plain):
    for user in USERS:
        assert acls.select(Filter(principal=user)) == {key: acl for key, acl in plain.items() if acl.principal == user}
        own = [acl for acl in plain.values() if acl.principal in {user, ALL_USERS}]
        for topic in NAMES:
            bits = acls.permitted(user, "/10.0.0.1", ResourceType.TOPIC, topic)
            has_acls = any(acl.resource_type == ResourceType.TOPIC and applies(acl, topic) for acl in plain.values())
            assert (bits is not None) == has_acls, f"whether topic {topic} has ACLs"
            found = [one.name for one in OPERATIONS if bits and bits >> one & 1 and bits >> Operation.DESCRIBE & 1]
            assert found == permitted(own, topic), f"what {user} may do with topic {topic}"


@drawn(size(25, 2000))
def test_permissions_are_those_of_the_current_acls(draws):
    acls, plain, older, ids = Acls(), {}, [], count()

    def add():
        acl = Acl(
            draws.pick([ResourceType.TOPIC] * 5 + [ResourceType.GROUP]),
            *draws.pick(PATTERNS),
            draws.pick([*USERS, ALL_USERS]),
            draws.pick(["*"] * 6 + [*ELSEWHERE]),
            draws.pick([*OPERATIONS, *[Operation.ALL] * 3]),
            draws.pick([Permission.ALLOW, Permission.ALLOW, Permission.DENY]),
        )
        draws.detail(acl)
        if acl not in plain.values():
            plain[key := bytes([next(ids)])] = acl
            acls.add(key, acl)

    def remove():
        if plain:
            draws.detail(plain.pop(key := draws.pick(list(plain))))
            acls.remove(key)

    def go_on_with_a_copy():
        """As a new controller does. The original must not change with it."""
        nonlocal acls
        older[:] = [(acls, dict(plain))]
        acls = acls.copy()

    for step in draws.steps(30, {add: 6, remove: 4, go_on_with_a_copy: 1}):
        step()
        for pair in ((acls, plain), *older):
            assert_agree(*pair)
