"""Real files for a broker that has no server, and therefore no threads for the reads that miss the page cache."""

from copy import copy

from tautolog.net.disk.storage import FileStorage
from tautolog.net.disk.system import REAL


def cached_files(root, **options):
    """Return a storage in which every read counts as cached, because the kernel may evict a page at any time."""
    system = copy(REAL)
    system.pread_cached = system.pread
    return FileStorage(root, system=system, **options)
