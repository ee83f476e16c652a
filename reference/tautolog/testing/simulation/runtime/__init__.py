"""Users' asyncio programs in the simulated world: their processes, their faults, Redis, and what they cannot use."""
