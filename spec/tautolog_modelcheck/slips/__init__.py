"""Finds the slips in a user's model file after which a wrong design could still be proved.

A slip is refused if no correct model can have it, and otherwise it gets a warning.

- `syntax` reads the source, for what Python drops or groups before the language can see it.
- `unlisted` notes the parts that the file creates, for those that no model lists.
- `inert` reads the model, for the parts that can have no effect.

`prove.empty` finds a guarantee that holds whatever the guards say, which needs the solver.
"""
