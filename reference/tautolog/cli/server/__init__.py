"""The commands that run a broker or work on its data directory."""
