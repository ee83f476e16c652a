"""The store in PostgreSQL. Begin with `store.py`.

Its tables are in `postgresql.sql` beside this folder, because administrators' scripts run that file by its path.
"""
