"""The files that version control, file managers and file systems put into a folder which its user regards as empty."""

from typing import Final

_NAMES: Final = frozenset(
    {
        *(".gitkeep", ".keep", ".gitignore", ".gitattributes", ".hgkeep", ".placeholder", ".empty", ".dockerignore"),
        *(".DS_Store", ".localized", ".fseventsd", ".Spotlight-V100", ".TemporaryItems", ".metadata_never_index"),
        *("Thumbs.db", "desktop.ini", ".directory", ".snapshot", ".zfs"),
    }
)


def is_stray(name: str) -> bool:
    """Other hidden names do not count, because they show a folder that is in use, such as a home directory.

    A topic may begin like a stray file, but the folders of its partitions have an `@` before the topic id.

    >>> is_stray(".gitkeep"), is_stray("._pid"), is_stray(".ssh")
    (True, True, False)
    """
    return name in _NAMES or (name.startswith(("._", ".Trash")) and "@" not in name)
