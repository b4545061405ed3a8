"""Replacement of a real etcd member with a damaged raft log, or whose data was deleted.

It was the cluster's first member, so starting it without data and with its original flags would form a second cluster.
"""

import contextlib
import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

import pytest

from stressor.lab.paths import resolve_lab_paths
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.probes.api import MEMBER_LIST_PATH
from stressor.safety.etcd.recover.model import NoActionNeeded, RecoveryLevel
from stressor.safety.etcd.recover.verification import find_replacement_problems
from tests.safety.etcd.recover.test_real_etcd import KEY, read_acknowledged_key
from tests.support import replacement_host
from tests.support.etcd_cluster import EtcdCluster, EtcdMember, find_etcd_binary, running_etcds
from tests.support.etcd_loads import transfer_leadership
from tests.support.recovery_cluster import RecoveryCluster
from tests.support.recovery_host import SimulatedRemote, wait_until
from tests.support.restore_cluster import CLUSTER_UID, put_namespace
from tests.support.sshd import is_alive

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]

START = """\
[ -s "$SITE/etcd.pid" ] && readlink "/proc/$(cat "$SITE/etcd.pid")/exe" >/dev/null && exit
if [ -e "$SITE/etc/kubernetes" ]; then
    set -- $(cat "$SITE/flags")
else
    set -a
    while read -r file; do . "${{file#-}}"; done <"$SITE/loaded"
fi
setsid {program} "$@" >>{log} 2>&1 </dev/null &
echo $! >"$SITE/etcd.pid"
echo $! >>"$SITE/groups"
"""


class ReplacementCluster(RecoveryCluster):
    """Three hosts, of which n2 starts its member from a manifest or a unit."""

    def __init__(self, etcds: EtcdCluster, folder: Path, distro: Distro) -> None:
        super().__init__(etcds, folder)
        self.distro, self.damaged_member = distro, etcds.members[1]
        kept = [one for one in etcds.build_command(self.damaged_member)[1:] if "initial-cluster" not in one]
        alone = f"--initial-cluster=n2=https://127.0.0.1:{self.damaged_member.peer_port}"
        start = START.format(program=etcds.program, log=self.damaged_member.log)
        replacement_host.configure_host(self.sites["n2"], distro, (*kept, alone), start, self.damaged_member.data)

    def observe(self, thorough: bool) -> tuple[MemberFacts, ...]:
        """Add the unit and manifest, which a real diagnosis finds in /etc."""
        pod = self.distro is Distro.KUBEADM
        changes: Any = {
            "distro": self.distro,
            "unit": "kubelet.service" if pod else "etcd.service",
            "manifest": str(replacement_host.get_manifest_path(self.sites["n2"])) if pod else None,
        }
        members = tuple(replace(one, **changes) for one in super().observe(thorough))
        log = tuple(self.damaged_member.log.read_text(errors="replace").splitlines()[-80:])
        self.observations[-1] = tuple(
            replace(one, log_tail=log) if one.host == "n2" and not one.processes else one for one in members
        )
        return self.observations[-1]

    def start(self) -> int:
        """Start the member through its unit and return the pid."""
        SimulatedRemote(self.sites["n2"]).run(("systemctl", "start", "etcd.service"), deadline_s=10.0)
        return int((self.sites["n2"].folder / "etcd.pid").read_text())

    def damage(self) -> None:
        """Roll the member's data back behind what the leader has recorded, so that it panics.

        A newly elected leader would send the missing entries instead, so this may take several attempts.
        """
        pid = None
        for _ in range(3):
            pid = self._roll_back_data(pid)
            with contextlib.suppress(AssertionError):
                wait_until(lambda one=pid: not is_alive(one), 10.0)
                break
        assert "tocommit" in self.damaged_member.log.read_text()

    def wipe(self, deleted: Path) -> int:
        """Delete the data under the running member, start it again as a cluster of one, and return its pid."""
        shutil.rmtree(deleted)
        self._stop(self.damaged_member)
        pid = self.start()
        wait_until(lambda: any(self.damaged_member.data.glob("member/wal/*.wal")))
        return pid

    def _roll_back_data(self, pid: int | None) -> int:
        """Restore an older copy of the data, start the member and return its pid."""
        old = Path(tempfile.mkdtemp(dir=self.etcds.folder))
        self._stop(self.damaged_member, pid)
        shutil.copytree(self.damaged_member.data, old / "old")
        pid = self.start()
        self.etcds.wait_for_leader()
        transfer_leadership(self.etcds, Random(1), spared=self.damaged_member.name)
        self.etcds.wait_for_leader()
        for _ in range(20):
            self.etcds.request(self.damaged_member, "/v3/kv/put", KEY | {"value": "eWVz"})
        self._stop(self.damaged_member, pid)
        self.damaged_member.data.rename(old / "lost")
        (old / "old").rename(self.damaged_member.data)
        return self.start()

    @staticmethod
    def _stop(member: EtcdMember, pid: int | None = None) -> None:
        known = pid or (member.process.pid if member.process else 0)
        os.kill(known, signal.SIGKILL)
        wait_until(lambda: not is_alive(known))


@pytest.fixture(params=[Distro.KUBEADM, Distro.SYSTEMD])
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[ReplacementCluster]:
    with running_etcds(find_etcd_binary(resolve_lab_paths().cache), tmp_path / "etcds") as etcds:
        etcds.request(etcds.members[0], "/v3/kv/put", KEY | {"value": "eWVz"})
        made = ReplacementCluster(etcds, tmp_path / "hosts", request.param)
        try:
            yield made
        finally:
            for site in made.sites.values():
                site.stop_all()


def test_damaged_member_is_replaced_and_its_data_is_kept(cluster: ReplacementCluster) -> None:
    etcds, data = cluster.etcds, cluster.damaged_member.data
    cluster.damage()
    result = cluster.recover(yes=True, no_snapshot="a test has one")
    failed = [one for each in result.plan_results for one in each.step_results if one.state != "done"]
    assert failed == []
    assert isinstance(result.decision, NoActionNeeded), result.decision
    assert [(one.plan.level, one.is_complete) for one in result.plan_results] == [(RecoveryLevel.REPLACE, True)]
    assert find_replacement_problems(cluster.observations[0], cluster.observations[-1]) == ()
    lists = [etcds.request(one, MEMBER_LIST_PATH, {})["members"] for one in etcds.members]
    assert lists[0] == lists[1] == lists[2]
    values = read_acknowledged_key(etcds)
    assert values[0] == values[1] == values[2]
    (aside,) = data.glob("member.stressor-*")
    assert list(aside.glob("wal/*.wal"))


def test_wiped_member_that_runs_alone_is_replaced_only_by_name(cluster: ReplacementCluster) -> None:
    etcds, data = cluster.etcds, cluster.damaged_member.data
    put_namespace(etcds)
    cluster.cluster_uid = CLUSTER_UID
    transfer_leadership(etcds, Random(1), spared="n2")
    pid = cluster.wipe(data / "member" if cluster.distro is Distro.KUBEADM else data)

    refused = cluster.recover(yes=True, no_snapshot="a test has one")
    assert getattr(refused.decision, "code", "") == "set-aside-required", refused.decision
    assert is_alive(pid)

    result = cluster.recover(yes=True, no_snapshot="a test has one", set_aside=frozenset({"n2"}))
    assert [step for applied in result.plan_results for step in applied.step_results if step.state != "done"] == []
    assert isinstance(result.decision, NoActionNeeded), result.decision
    assert not is_alive(pid)
    assert find_replacement_problems(result.before, result.facts) == ()
    values = read_acknowledged_key(etcds)
    assert values[0] == values[1] == values[2]
    assert list(data.glob("member.stressor-*/wal/*.wal"))
