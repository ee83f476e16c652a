"""The group coordinator: the members of four types of groups, and their committed offsets.

`classic`, `consumer`, `share` and `streams` each have one type. The modules beside them are their shared base, which knows none of them,
except for those that join the types: `coordinator`, `loading`, `offsets`, and `exclusive_steps`, which replaces classic groups.
"""
