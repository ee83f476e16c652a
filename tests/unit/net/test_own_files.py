"""The server's own files in a data directory return when somebody removes them."""

import os
import shutil

import pytest

from tautolog.core.runtime.ports import StorageError
from tautolog.net.disk import directory
from tautolog.net.disk.own_files import OwnFiles
from tautolog.net.disk.storage import FileStorage


@pytest.fixture
def root(tmp_path):
    _, lock = directory.claim(tmp_path)
    yield tmp_path
    os.close(lock)


def restore(files):
    for file in list(files.missing_files()):
        file.write()


def contents(root):
    return {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}


def test_files_return_with_the_content_that_the_last_check_has_seen(root):
    config, schemas = root / directory.CONFIG, root / directory.SCHEMAS / "schemas.json"
    config.write_text("old = 1")
    (root / directory.REMOTE).write_text("s3://bucket")
    files = OwnFiles(root, FileStorage(root))
    config.write_text("new = 2")
    schemas.parent.mkdir()
    schemas.write_text("{}")
    assert not list(files.missing_files())

    before = contents(root)
    shutil.rmtree(schemas.parent)
    for path in root.iterdir():
        path.unlink()
    restore(files)
    assert contents(root) == before
    with pytest.raises(directory.Refused, match="in use by another broker"):
        directory.check(root)


def test_file_that_was_saved_after_the_check_is_not_overwritten(root):
    config = root / directory.CONFIG
    config.write_text("old")
    files = OwnFiles(root, FileStorage(root))
    config.unlink()
    (missing,) = files.missing_files()
    config.write_text("new")
    with pytest.raises(StorageError):
        missing.write()
    assert config.read_text() == "new"


def test_directory_is_taken_while_it_has_the_identity_of_another_node(root):
    files = OwnFiles(root, FileStorage(root))
    before = contents(root)
    assert not files.is_taken()
    shutil.rmtree(root)
    assert not files.is_taken()
    os.close(directory.claim(root)[1])
    assert files.is_taken()
    shutil.rmtree(root)
    assert not files.is_taken()
    root.mkdir()
    restore(files)
    assert contents(root) == before


def test_data_directory_returns_as_private_as_it_was_created(root):
    storage = FileStorage(root)
    shutil.rmtree(root)
    storage.replace("t-0/log-checkpoint", b"content")
    assert root.stat().st_mode & 0o077 == 0
