"""An etcd that holds several clusters, where the first UID in the file is another cluster's."""

import hashlib
from dataclasses import replace

import pytest

from stressor.access.ssh.local import LocalRemote
from stressor.base.model.hosts import Host, Transport
from stressor.safety.etcd.probes import database
from stressor.safety.etcd.recover.planner import build_cluster_view
from stressor.safety.etcd.recover.restore_steps.model import FileLocation
from stressor.safety.etcd.restore import planner, refusals, sources
from stressor.safety.etcd.restore.connections import HostConnections
from stressor.safety.etcd.restore.model import HostFile, HostInspection
from stressor.safety.etcd.restore.scratch import ScratchSpace
from tests.safety.etcd.restore.test_planner import DATABASE, change_database
from tests.support.etcd_clusters import OPTIONS, diagnose_facts, down


def summarize_shared_etcd(_tree, max_leaves, wanted_uid):
    is_found = max_leaves is None and wanted_uid == "last"
    return replace(DATABASE, cluster_uid="last" if is_found else "first")


@pytest.mark.parametrize("host", ["", "n1"])
@pytest.mark.parametrize(("uid", "is_foreign"), [("first", False), ("last", False), ("absent", True)])
def test_snapshot_is_foreign_only_after_a_full_search(tmp_path, monkeypatch, host, uid, is_foreign):
    monkeypatch.setattr(database, "_open_tree", lambda *_: None)
    monkeypatch.setattr(database, "_summarize", summarize_shared_etcd)
    path, content = tmp_path / "backup.db", bytes(2**15)
    path.write_bytes(content + hashlib.sha256(content).digest())
    connections = HostConnections([Host("n1", (), transport=Transport.LOCAL)], lambda host, _: LocalRemote(host))
    finder = sources.SourceFinder(connections, None, uid)
    file = HostFile(path=str(path), size_bytes=len(content), age_s=1.0)
    (listed,) = finder.list_sources((), {"n1": HostInspection(snapshots=(file,))})
    assert not refusals.describe_other_cluster(listed, uid)
    with finder.open_snapshot(FileLocation(host, str(path)), ScratchSpace.in_temp_dir()) as snapshot:
        assert bool(refusals.describe_other_cluster(snapshot.source, uid)) is is_foreign


@pytest.mark.parametrize(("diagnosed_uid", "is_foreign"), [("last", False), (None, True)])
def test_member_keeps_the_uid_that_the_diagnosis_found(diagnosed_uid, is_foreign):
    member = down("n1")
    member = replace(member, data=replace(member.data, cluster_uid=diagnosed_uid))
    view = build_cluster_view([member], diagnose_facts(member), OPTIONS)
    source = replace(change_database(cluster_uid="first"), location=FileLocation("n1", "/db"), is_member=True)
    (classified,) = planner.classify_sources(view, [source], "last")
    assert classified.lacks_cluster_data is is_foreign
