"""Drills in which clients use brokers without faults. So the drill knows each log, and can check each answer alone."""
