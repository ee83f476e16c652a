"""The profile `swarm`: each seed draws its own features, settings, clients and faults.

The method is that of Groce et al., Swarm Testing, 2012.

Three focuses have faults that may lose records: `absences` in about a fifth of the seeds, `healing` in a quarter, and
`blackout` in an eighth. `campaign/profiles.py` has their odds.
"""
