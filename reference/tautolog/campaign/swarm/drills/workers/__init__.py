"""Drills of the shipped worker. They need aiokafka, and most need greenlet, so only `turns` imports them, and only if these are installed."""
