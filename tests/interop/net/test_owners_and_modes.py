"""The owners of a data directory's files, and who else can read its credentials."""

import os
import shutil
import stat
import tempfile
from pathlib import Path

import pytest

from support.command import command
from support.served import wait_for
from support.wire.logins import alter_users, upsertion
from support.wire.raw_client import RawClient
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.local.served import Served
from tautolog.net.disk.access import as_owner, warning_about_readers

READABLE = "other users of this machine can read the credentials"
IS_ROOT = os.geteuid() == 0


@pytest.fixture
def service(monkeypatch):
    """The user and the group of a service. Without root, a test can only give files to another group of its user."""
    if IS_ROOT:
        return 1000, 2000
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    return os.getuid(), max(os.getgroups(), key=lambda group: group != os.getgid(), default=os.getgid())


@pytest.fixture
def public():
    """A folder that all users can enter, unlike those of pytest."""
    before = os.umask(0o022)
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        Path(folder).chmod(0o755)
        yield Path(folder)
    os.umask(before)


def owners(root):
    return {(path.lstat().st_uid, path.lstat().st_gid) for path in (root, *root.rglob("*"))}


def test_new_metadata_folder_is_private_and_an_old_one_gets_a_warning_with_its_first_credentials(public):
    broker = Served(public, {"allow.anonymous.listeners": "PLAINTEXT"})
    broker.data.mkdir()
    metadata = broker.data / METADATA_FOLDER
    with broker:
        assert (stat.S_IMODE(broker.data.stat().st_mode), stat.S_IMODE(metadata.stat().st_mode)) == (0o755, 0o750)
        assert warning_about_readers(broker.data) is None
    metadata.chmod(0o755)
    with broker, RawClient(broker.address) as client:
        assert READABLE not in broker.log_text()
        alter_users(client, upsertion("ann"))
        alter_users(client, upsertion("bob"))
        wait_for(lambda: READABLE in broker.log_text())
    assert broker.log_text().count(f"chmod o-rwx {metadata.resolve()}") == 1
    assert stat.S_IMODE(metadata.stat().st_mode) == 0o755
    public.chmod(0o750)
    assert warning_about_readers(broker.data) is None


def test_password_in_a_dynamic_config_gets_the_warning(public):
    with Served(public) as broker:
        for folder in (broker.data, broker.data / METADATA_FOLDER):
            folder.chmod(0o755)
        setting = "listener.name.ssl.ssl.key.password=word"
        assert command("cluster", "config", "--broker", 1, setting, "--bootstrap", broker.bootstrap)[0] == 0
        wait_for(lambda: READABLE in broker.log_text())


def test_recover_under_root_writes_for_the_owner_and_serve_warns(tmp_path, service):
    with Served(tmp_path) as broker:
        assert command("topic", "create", "orders", "--bootstrap", broker.bootstrap)[0] == 0
    assert "runs as root" not in broker.log_text()
    for name in ("pid", ".lock"):  # a backup may lack them
        (broker.data / name).unlink(missing_ok=True)
    for path in (broker.data, *broker.data.rglob("*")):
        shutil.chown(path, *service)
    assert command("fsck", broker.data)[0] == 0
    assert command("recover", broker.data, "--restored", "--accept-data-loss")[0] == 0
    assert owners(broker.data) == {service}
    with broker:
        assert (f"run chown -R 1000:2000 {broker.data}" in broker.log_text()) is IS_ROOT


@pytest.mark.skipif(not IS_ROOT, reason="only root has files that the service does not own")
@pytest.mark.parametrize("target", ["of-root", "missing", "of-service"])
def test_recover_under_root_writes_through_a_link_only_to_a_file_of_the_owner(tmp_path, service, target):
    with Served(tmp_path) as broker:
        pass
    for name in ("of-root", "of-service"):
        (tmp_path / name).write_text("kept")
    for path in (tmp_path / "of-service", broker.data, *broker.data.rglob("*")):
        shutil.chown(path, *service)
    (broker.data / "pid").unlink(missing_ok=True)
    (broker.data / "pid").symlink_to(tmp_path / target)
    code, message = command("recover", broker.data, "--restored", "--accept-data-loss")
    assert (code, "pid is a link" in message) == ((0, False) if target == "of-service" else (64, True))
    assert ((tmp_path / "of-root").read_text(), (tmp_path / "missing").exists()) == ("kept", False)


def test_only_new_files_and_folders_get_the_owner(tmp_path, service):
    for name in ("meta.properties", "of-root"):
        (tmp_path / name).touch()
    shutil.chown(tmp_path / "meta.properties", *service)
    (tmp_path / "link").symlink_to("of-root")
    system = as_owner(tmp_path)
    system.mkdir(f"{tmp_path}/new")
    for name in ("link", "of-root", "new/file"):
        system.close(system.open(f"{tmp_path}/{name}", os.O_WRONLY | os.O_CREAT))
    assert (owners(tmp_path / "new"), (tmp_path / "of-root").stat().st_gid) == ({service}, os.getgid())
    with pytest.raises(FileExistsError):
        system.open(f"{tmp_path}/of-root", os.O_WRONLY | os.O_CREAT | os.O_EXCL)
