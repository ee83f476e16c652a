"""A disk for tests whose subject is not the file system. It is many times cheaper than `SimDisk`, which runs the real storage."""

from tautolog.core.runtime.ports import StorageError


class MemoryDisk:
    """A `Storage`. A test may read and change `files`."""

    def __init__(self):
        self.files = {}
        self.fails_in = 0
        """The write with this number, counted from 1, is refused."""
        self.bad_sectors = set()
        """These bytes cannot be read until they are written again."""
        self.misreads = False
        """Whether the next read returns zeros, although the file is intact."""
        self.syncs = 0
        self.durable = 0, {}

    def append(self, path, data):

        before = self.files.get(path, b"")
        self.replace(path, before + data)
        return len(before)

    def overwrite(self, path, position, data):

        before = self.files[path]
        self.replace(path, before[:position] + data + before[position + len(data) :])
        self.bad_sectors -= self.bad(path, position, len(data))

    def replace(self, path, data):

        self.fails_in -= 1
        if not self.fails_in:
            raise StorageError(f"{path} cannot be written")
        self.files[path] = bytes(data)

    def read(self, path, position, length):

        if path not in self.files or (self.bad_sectors and self.bad(path, position, length)):
            raise StorageError(f"{path} cannot be read")
        data, is_wrong, self.misreads = self.files[path][position : position + length], self.misreads, False
        return bytes(len(data)) if is_wrong else data

    def bad(self, path, position, length):
        return {one for one in self.bad_sectors if one[0] == path and 0 <= one[1] - position < length}

    def without_waiting(self, attempt):

        return attempt()

    def size(self, path):

        return len(self.files.get(path, b""))

    named_size = size

    def truncate(self, path, length):
        if path not in self.files:
            raise StorageError(f"{path} does not exist")
        self.files[path] = self.files[path][:length]

    def remove(self, path):

        self.bad_sectors -= self.bad(path, 0, len(self.files.pop(path, b"")))

    def rename(self, path, target):
        """`Storage.rename` for a file."""
        self.remove(target)
        self.files[target] = self.files.pop(path)

    def list(self, folder):

        prefix = folder and f"{folder}/"
        return sorted({"".join(one[len(prefix) :].partition("/")[:2]) for one in self.files if one.startswith(prefix)})

    def mark_dirty(self, path):
        """Each sync covers all files."""

    def sync_all(self):

        self.begin_sync()()

    def begin_sync(self):
        """Return the function that makes the writes until now durable."""
        self.syncs += 1
        covered = self.syncs, dict(self.files)

        def end():
            self.durable = max(self.durable, covered)

        return end

    def power_cut(self, chance=None):
        """Lose the changes since the last sync. With a `chance`, some files keep theirs; then no rename may be among them."""
        versions = self.files, self.durable[1]
        chosen = {
            path: (chance.pick(versions) if chance else versions[1]).get(path) for path in versions[0] | versions[1]
        }
        self.files = {path: content for path, content in chosen.items() if content is not None}
        self.sync_all()

    def rot(self, path, position, mask=1):
        """Change one stored byte."""
        content = bytearray(self.files[path])
        content[position] ^= mask
        self.files[path] = bytes(content)
