"""Work that is due gets done: a timer that is not set again, or a forgotten request, shows within the run.

Each rule is a function that yields the work of a broker that is due now: a sentence, and the time that the configs
allow for it. Four times a second, `Progress` *looks* at each broker: it calls all rules, and fails if a sentence has
stayed for longer than its time.

The sentence is the identity of the work, so another sentence starts a new time. That is why sentences name epochs,
offsets and counts: each step forward changes them. A time of 0 means that the broker needs no timer for the work.

Read in this order:

1. `deadlines`: `Progress`, which measures the times.
2. `disturbances`: the faults that excuse a broker, so that all its times start again.
3. `facts`: what the rules must know about the past of a process.
4. The rules, by subject: `logs`, `leaders`, `controller`, `coordinators` and `requests`. Each module lists its rules
   in `due`. Any other `Rule` can add work with its hook `due`.
"""

from tautolog.invariants.progress.deadlines import Progress

__all__ = ["Progress"]
