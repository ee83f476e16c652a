"""Checks each record of a share group with the model `share`, from the steps of the leaders of its share-partition.

A *term* begins when a leader has read the state of a share-partition. It is an epoch of the model. The trace has all
events of a term before the next term, although a former leader may still run: its writes are fenced, so it changes
nothing that the next leader can see.

`tautolog_spec.models.share.actions` defines the actions, such as `store_write`.

Read in this order:

1. `terms`: notes what a leader does with each record. It interprets nothing.
2. `actions`: turns these events into actions of the model. For that, it decides which writes were stored.
3. `trace`: collects the terms of a run, joins their actions into a trace, and gives it to the model.
"""

from tautolog.invariants.refinement.share.trace import ShareTrace

__all__ = ["ShareTrace"]
