"""Drills of the parts that keep a cluster together: the controller, the quorum, and the comparison of nodes. The other nodes are mostly played."""
