"""Writes histories in the format of the checkers, which `docs/reference/histories.md` describes. It imports no other package.

* `events`: what an event is, how it becomes a line, and which process an operation gets. All others use it.
* `file`: a file that threads and processes share, in real time.
* `operations`: the concurrent operations of one client in such a file.
* `recorder`: a simulated run, in memory and in simulated time.
* `clients`: the sends and polls of a test, whose partitions are known only in the end.
"""
