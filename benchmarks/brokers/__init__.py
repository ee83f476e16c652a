"""The servers, loads, results and tables of `python -m benchmarks`. The method is in `tautolog.experiments.systems.harness`.

The time of the row `start` is almost entirely imports, and no module takes more than 2 % of it. To halve it, a broker would have to load its
coordinators and its tiered storage only when they are used.
"""
