"""Looks for what a failed induction lacks: a bug of the design, or auxiliary invariants.

1. `instances` explores the model with two and with three elements of each sort. A broken guarantee ends the search.
2. `clauses` lists the short clauses that hold in each of those states, such as `key(m) >> processed(m)`.
3. `induction` keeps those that are inductive together and that the model's own invariants need.
4. The prover checks the result, and `python_text` writes it for the model's file.

A proposal proves nothing until it is in the file. So a wrong guess cannot give a wrong proof, and no proof depends on
this search. The search counts steps and not time, so a busy machine gives the same result.
"""
