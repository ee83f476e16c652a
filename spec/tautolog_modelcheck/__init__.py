"""The model checker. It proves models, explores finite instances, and validates recorded traces.

A model is data in the language of `tautolog_spec.language`. The reference evaluator in `states` is simple and slow. The
tests compare the prover and the explorer with it.

That comparison uses random formulas, and the explorer checks the trace validator on random actions and traces
(`tests/properties/modelcheck/`). The model of KIP-320 has the number of states that TLC reports for the published
specification.
"""
