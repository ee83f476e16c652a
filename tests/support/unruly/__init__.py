"""A simulated shop in which handlers, messages and the operator do not behave. `scenario.play` runs one seed of it."""
