"""The verification of a snapshot of real etcd, on this machine and on a host."""

import gzip
import shutil
import zipfile

import pytest

from stressor.access.ssh.local import LocalRemote
from stressor.base.model.hosts import Host, Transport
from stressor.safety.etcd.recover.restore_steps.model import FileLocation
from stressor.safety.etcd.restore import sources
from stressor.safety.etcd.restore.connections import HostConnections
from stressor.safety.etcd.restore.model import RestoreRefused
from stressor.safety.etcd.restore.scratch import ScratchSpace
from tests.support.etcd_cluster import running_etcds
from tests.support.restore_cluster import CLUSTER_UID, find_etcd, put_namespace, save_snapshot

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster]


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory):
    folder = tmp_path_factory.mktemp("snapshot")
    with running_etcds(find_etcd("3.6"), folder / "etcd", names=("n1",)) as etcds:
        put_namespace(etcds)
        save_snapshot(etcds, folder / "backup.db")
    return folder / "backup.db"


def open_snapshot(host, path, **options):
    connections = HostConnections([Host("n1", (), transport=Transport.LOCAL)], lambda host, _: LocalRemote(host))
    finder = sources.SourceFinder(connections, None)
    return finder.open_snapshot(FileLocation(host, str(path)), ScratchSpace.in_temp_dir(), **options)


def get_refusal(host, path):
    with pytest.raises(RestoreRefused) as caught, open_snapshot(host, path):
        pass
    return caught.value


def test_snapshot_stays_on_its_host_unless_a_copy_is_needed(snapshot):
    with open_snapshot("n1", snapshot) as remote, open_snapshot("n1", snapshot, needs_local_copy=True) as local:
        assert remote.path is None
        assert local.path.read_bytes() == snapshot.read_bytes()
        assert (remote.source.digest, remote.source.database) == (local.source.digest, local.source.database)


def test_uid_beyond_the_first_pages_is_still_found(snapshot, monkeypatch):
    monkeypatch.setattr(sources, "HOST_LEAVES", 0)
    with open_snapshot("n1", snapshot) as verified:
        assert verified.source.database.cluster_uid == CLUSTER_UID


@pytest.mark.parametrize("host", ["", "n1"])
def test_changed_or_truncated_snapshot_is_refused(snapshot, tmp_path, host):
    content, path = snapshot.read_bytes(), tmp_path / "damaged.db"
    for damaged, reason in ((content.replace(b"0b6f", b"0b6e"), "corrupt"), (content[:-1], "incomplete")):
        path.write_bytes(damaged)
        refusal = get_refusal(host, path)
        assert refusal.code == "snapshot-damaged"
        assert reason in refusal.reasons[0]


@pytest.mark.parametrize("host", ["", "n1"])
def test_packed_snapshot_is_unpacked_or_refused_with_the_command(snapshot, tmp_path, host):
    with zipfile.ZipFile(tmp_path / "a.zip", "w") as archive:
        archive.write(snapshot)
    with open_snapshot(host, tmp_path / "a.zip") as verified:
        assert verified.path.read_bytes() == snapshot.read_bytes()
    (tmp_path / "a.zip").rename(tmp_path / "a.db")
    (tmp_path / "a.gz").write_bytes(gzip.compress(snapshot.read_bytes()))
    shutil.make_archive(tmp_path / "a", "tar", snapshot.parent, snapshot.name)
    for name, command in (("a.db", "unzip"), ("a.gz", "gunzip -k"), ("a.tar", "tar -xf")):
        assert f"`{command} {tmp_path / name}`" in get_refusal(host, tmp_path / name).next_step


@pytest.mark.parametrize("host", ["", "n1"])
def test_database_without_a_checksum_is_a_source_unless_pages_are_missing(snapshot, tmp_path, host):
    database, path = snapshot.read_bytes()[:-32], tmp_path / "db"
    path.write_bytes(database)
    with open_snapshot(host, path) as copy, open_snapshot(host, snapshot) as original:
        assert (copy.source.is_database_only, original.source.is_database_only) == (True, False)
        assert (copy.source.digest, copy.source.database) == (original.source.digest, original.source.database)
    path.write_bytes(database[:12288])
    assert "truncated" in get_refusal(host, path).reasons[0]
