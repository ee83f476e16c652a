"""Plays all members of one group, with the classic protocol, that of KIP-848 or both, or as threads of Kafka Streams.

They wait in the same rebalance, replace each other as static members, lose responses, and use wrong epochs and instance
ids. Some die, and some are *stubborn*: they stay alive, but never join again or never revoke a partition. The operator
checks nothing itself. The rules of `invariants/coordinators/` judge the responses.

Read in this order:

1. `group`: the members, and what each of them knows.
2. `moves`: the operator. Each of its steps draws one move, such as a restart or a commit.
3. `classic` and `heartbeats`: the next request of a member in its protocol.

The base class `Zombies` sends the requests. `send` waits for the response, and `post` gives it to a callback. Both
remember the request, so that `repeat` can send a late copy. `ask` does not remember it.

A seed and a stored plan depend on the order of all random draws. `Group.partitions` and the choice of a broker or of a
version draw, too.
"""

from tautolog.campaign.swarm.operators.bad_members.moves import BadMembers

__all__ = ["BadMembers"]
