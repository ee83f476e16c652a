"""The operators of `swarm`: clients that send admin requests under faults, and know which answers are right.

`choice` chooses and runs them. `operator` is the base of all, and `model_based` of those with a model of what they have changed.

They use each version that the broker serves, and any broker that can respond. A wrong response ends the run as a violation. There are
four kinds:

* Operators with a model change their own topics, configs, features, records, offsets, members, transactions, ACLs, users and quotas.
* Bad clients send wrong epochs, requests out of order, and late copies. The checks in the brokers know the state that each request meets.
* Each request of `mistakes` and `stragglers` must be refused, with the right error.
* The others describe the cluster, send one change twice, or disturb moves and tiered storage. The response must agree with the broker's
  memory, or pass those checks.

With the feature `logins`, all clients authenticate with PLAIN or SCRAM, and each kind of client has only the ACLs that it needs. With
`quotas`, the clients have byte rates that they exceed now and then.

They leave some things out:

* They raise a retention and `min.insync.replicas` while a broker is away, but only in runs in which each broker returns.
* They never switch a feature off. Only `absences` asks for unclean elections, and its topic has no producer ids.
* Their requests about voters and about unregistering are all refused. Only faults change the voters.
* Only one topic has both tiered storage and unclean elections, and it has no transactions.
"""
