"""The servers, loads, results and tables of `python -m benchmarks`. The method is in `tautolog.experiments.systems.harness`."""
