"""Drills in which the operators of `swarm` use stepped brokers. Without a workload and sockets, a short campaign has time for each operator."""
