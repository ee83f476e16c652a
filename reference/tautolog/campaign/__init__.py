"""Workloads, faults and verdicts over many seeds: this package connects the broker, the simulator and the checkers.

A check that repeats the broker's reasoning also repeats its mistakes. So besides the checks of each step (`tautolog.invariants`), a run
has rules that refer only to disks, the object store and what a user sees. Each module has the exact conditions:

* `invariants/replicas/durable.py`: a broker never removes the last durable copy of a committed record, unless retention or an operator
  allows it.
* `invariants/replicas/replication.py`: after a clean election, the leader has every committed record that a replica has synced.
* `healing/leaders.py`: if the only faults are outages, a partition gets a leader without an operator, even if one machine never returns.
* `swarm/interruptions.py`: after ordinary failovers, the cluster becomes healthy on its own.
* `swarm/neighbours.py`: slow clients that congest a broker's queues do not delay a fast client.
* `healing/ending.py`: after operator errors, each committed batch that survived on a disk is readable, is set aside, or waits for an
  operator.
* `blackouts.py`: after power cuts with `--fsync interval`, each transaction is complete or absent, including its offsets, and none hangs.
  No group skips a record outside the two documented cases, and only records lost in a power cut are missing.

Each run of a campaign has a new seed. A campaign does not keep and vary the plans that reached something new, because that found fewer bugs
in the same CPU time. It would also need a plan to repeat a run, where a seed is enough.

For that measurement, eight protections whose bugs few seeds show were switched off at once. The campaign that learned kept each plan that
reached a new rare situation or a new pair of them, and varied the faults of a kept plan in every second run. In 173 CPU seconds, it found
three of the bugs and reached 115 pairs. New seeds alone found five, and reached 119. This is one campaign, and its rule gave 78 of the 152
variations to the plans of one seed. Learning may still win in campaigns of hours, with a finer signal than 18 situations, or if it also
varies features and settings.
"""
