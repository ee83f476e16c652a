"""The store in Redis or Valkey. Begin with `store.py`, which runs the Lua scripts beside it."""
