"""Traces of simulated runs: what the brokers did, as events of the models. `tautolog conform` checks them."""
