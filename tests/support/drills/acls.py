"""The drill of the ACLs: their index, their cache and their copies agree with a plain list, while similar ACLs come and go."""

from __future__ import annotations

from typing import Final

from tautolog.campaign.swarm.operators.security import ELSEWHERE, OPERATIONS, applies, permitted
from tautolog.core.metadata.acls import ALL_USERS, Acl, Acls, Filter, Operation, PatternType, Permission, ResourceType
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import CheckFailed, Guarantee

_ROUNDS: Final = 60
_USERS: Final = ("User:a", "User:b")
_NAMES: Final = ("a", "ab", "ac", "abc", "b")


def drill_acls(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    copies: list[tuple[Acls, dict[bytes, Acl]]] = [(Acls(), {})]
    for number in range(_ROUNDS):
        acls, plain = stream.pick(copies)
        if number % 20 == 10:  # as a new controller does
            copies = [(acls, plain), (acls.copy(), dict(plain))]
        elif stream.below(8) < len(plain):
            acl_id = stream.pick(list(plain))
            del plain[acl_id]
            acls.remove(acl_id)
        elif (acl := _draw(stream)) not in plain.values():
            plain[bytes([number])] = acl
            acls.add(bytes([number]), acl)
        for acls, plain in copies:
            if problem := _difference(acls, plain, stream.pick(_USERS), stream.pick(_NAMES)):
                raise CheckFailed(1, f"{problem}, with the ACLs {list(plain.values())}", Guarantee.PERMISSIONS)


def _draw(stream: Stream) -> Acl:
    pick = stream.pick
    name, pattern = pick([("*", PatternType.LITERAL), *((one, kind) for one in _NAMES for kind in PatternType)])
    return Acl(
        pick([ResourceType.TOPIC] * 5 + [ResourceType.GROUP]),
        name,
        pattern,
        pick([*_USERS, ALL_USERS]),
        pick(["*"] * 6 + [*ELSEWHERE]),
        pick([*OPERATIONS, *[Operation.ALL] * 3]),
        pick([Permission.ALLOW, Permission.ALLOW, Permission.DENY]),
    )


def _difference(acls: Acls, plain: dict[bytes, Acl], user: str, topic: str) -> str | None:
    bits = acls.permitted(user, "/10.0.0.1", ResourceType.TOPIC, topic)
    if (bits is None) == any(acl.resource_type == ResourceType.TOPIC and applies(acl, topic) for acl in plain.values()):
        return f"topic {topic} counts as a resource {'without' if bits is None else 'with'} ACLs"
    found = [one.name for one in OPERATIONS if bits and bits >> one & 1 and bits >> Operation.DESCRIBE & 1]
    if found != permitted([acl for acl in plain.values() if acl.principal in {user, ALL_USERS}], topic):
        return f"{user} may do {found} with topic {topic}"
    if acls.select(Filter(principal=user)) != {key: acl for key, acl in plain.items() if acl.principal == user}:
        return f"a filter does not find the ACLs of {user}"
    return None
