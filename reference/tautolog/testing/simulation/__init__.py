"""`@simulated`: runs a test and the user's Python programs in the simulator.

Begin with `decorator.py`, then `world.py`. `runtime/` is what a program runs on: its process, its threads, and the
simulated libraries. Like `tautolog.sim`, that folder reads no real clock. `template/` starts the seeds' processes.
"""
