"""For tests that start pytest."""

AS_A_USER = ("-p", "no:hypothesispytest", "-p", "no:anyio")
"""Leaves out two plugins that only this project's environment has. Their imports need a fifth of a short run."""
