"""The real object stores behind `remote.storage.url`: those of the clouds, and a directory."""
