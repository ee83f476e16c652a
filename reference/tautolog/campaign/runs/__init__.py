"""The kinds of simulated runs. `tautolog.campaign.run.make_run` chooses one.

A run has three phases (`base.py`). First, the topics are created without faults. Then the workload runs with the faults
of the plan. At last the faults end, and the clients must finish. Then the checkers read the history.

| kind | workload | checks |
|---|---|---|
| `fixed.py` | that of its profile | all, unless the run must show the damage of a mistake |
| `swarm.py` | drawn by the seed | all, and the models unless it has blackouts |
| `healing.py` | drawn, with faults beyond the guarantees | those that stay true if an old directory returns |
"""
