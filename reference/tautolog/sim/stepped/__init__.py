"""The stepped cluster: shipped nodes on simulated disks, without a server, a codec or sockets. Tests use it.

It is several times faster than a `World`, and its user can stop after any step, look into a node, and choose the next fault.
"""
