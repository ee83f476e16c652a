"""Traces of simulated runs: what the brokers did, as events of the models. `tautolog conform` checks them.

A trace ends early if its model cannot describe the rest. The numbers keep the states of the models small enough for a check:

* `quorum`: the quorum reaches epoch 20, a disk is replaced, or the voters change.
* `replication-elr`: the replicas of the partition change; a replica outside the ISR and the ELR is elected that is not the last known
  leader; the controller changes the partition in another way that the model does not have; a replica leads without records that it has
  lost and that others had seen; or there are more than 24 leader epochs.
* `groups`: there are more than 32 generations. `groups-848`: the group changes more than 48 times.
* `share`: a leader reads the state twice in one leader epoch while a write has no response, and another read follows.
"""
