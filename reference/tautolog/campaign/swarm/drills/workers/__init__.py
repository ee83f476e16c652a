"""Drills of the shipped worker. They need the extra `worker`, so only `turns` imports them, and only if it is installed."""
