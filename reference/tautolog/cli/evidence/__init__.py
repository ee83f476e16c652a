"""The commands for the simulator and the models."""
