"""Checks the permissions of each request before its handler runs. Start to read in `rules`.

A broker without `authorizer.class.name` and without ACLs does not import this package.
"""
