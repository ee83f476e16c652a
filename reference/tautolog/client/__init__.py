"""Talks to any Kafka cluster: connections, configs, admin requests, reading, backup files. It never prints.

The worker shares only code without I/O with the commands, because it runs on asyncio and in the simulator, and the commands block. Both
send their admin requests themselves. The commands use kafka-python only to join a group; `record`, `demo`
and the experiments use it as an independent client.
"""
