"""Drills of the way of records through a broker. Only the drill writes, so it knows each log, and can check each answer alone."""
