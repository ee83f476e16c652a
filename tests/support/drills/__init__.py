"""Drills: short runs of one part of the broker, after the run of a seed.

A cluster with clients has time for a few elections and a few changes of each partition. Some decisions are wrong only after ten of them in
the right order. A drill leaves out everything else, so it makes a hundred such changes in a tenth of the time of a seed.

`choice` draws the drills in this folder. Those in its folders check single features, and `turns` lists them.

Only seeds that have all protections run those. They also check that a limit leaves healthy traffic alone. To add one, list it in `turns`,
and add a bug that it finds to `benchmarks/bug_sets/feature_drills.toml`.
"""
