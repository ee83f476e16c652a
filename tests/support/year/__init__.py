"""The parts of the test that runs a year of a cluster in half an hour."""
