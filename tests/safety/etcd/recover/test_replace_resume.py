"""A replacement that is killed with SIGKILL after each step and then rerun.

The steps are real and act on real files. etcd's member list is simulated by a file.
"""

import contextlib
import json
import os
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from stressor.access.ssh.base import Remote
from stressor.access.ssh.local import LocalRemote
from stressor.base.model.hosts import Host
from stressor.engine.journal.reader import JournalHeader
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import ClientFiles, Distro
from stressor.safety.etcd.recover.checkpoint import load_checkpoint, open_recovery_journal
from stressor.safety.etcd.recover.executor import RecoveryExecutor, RecoveryResult
from stressor.safety.etcd.recover.model import SCRIPT_PATH, NoActionNeeded, RecoveryLevel, RecoveryOptions
from stressor.safety.etcd.recover.step_runner import LOCAL_HOST, SshStepRunner
from tests.safety.etcd.recover.test_resume import KillingRemote
from tests.support import etcd_clusters, replacement_host
from tests.support.etcd_members import MEMBER_LIST, make_status
from tests.support.recovery_host import SimulatedHost, SimulatedRemote

STEPS = (*("probe", "hold", "prepare", "halt", "remove", "aside"), *("add", "start", "promote", "finish", "release"))
CONFIG_STEPS = ("prepare", "aside", "finish")
"""Steps that differ between a unit and a static pod."""
URL = MEMBER_LIST[1].peer_urls[0]

# A forked copy of the test is killed. The threads that Python warns of are the test runner's.
pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(170),
    pytest.mark.filterwarnings("ignore:This process .* is multi-threaded"),
]


class ReplacementHosts:
    """Three hosts. n2 has a damaged log and was the first member, so its original flags would form a new cluster."""

    def __init__(self, folder: Path, distro: Distro) -> None:
        self.folder, self.distro, self.cluster = folder, distro, folder / "cluster.json"
        replacement_host.write_member_list(self.cluster)
        self.sites = {name: SimulatedHost(folder / name, name) for name in etcd_clusters.HOSTS}
        for site in self.sites.values():
            replacement_host.install_fake_gateway(site, self.cluster)
        self.damaged_host = self.sites["n2"]
        flags = (
            f"--data-dir={self.damaged_host.folder}/db",
            f"--initial-advertise-peer-urls={URL}",
            f"--initial-cluster=n2={URL}",
            "--name=n2",
        )
        replacement_host.configure_host(self.damaged_host, distro, flags, replacement_host.START)
        (self.damaged_host.folder / "db/member/damaged").touch()

    def observe(self, _thorough: bool) -> tuple[MemberFacts, ...]:
        """Build the facts that a diagnosis would collect."""
        rows = replacement_host.read_members(self.cluster)
        healthy = {name: etcd_clusters.with_certificate(name, self.distro, members=rows) for name in ("n1", "n3")}
        return healthy["n1"], self._observe_damaged(), healthy["n3"]

    def _observe_damaged(self) -> MemberFacts:
        site, data_dir_info = self.damaged_host, replacement_host.read_data_dir(self.damaged_host)
        real: dict[str, Any] = {
            "data_dir": str(site.folder / "db"),
            "storage": data_dir_info.storage,
            "replacing": data_dir_info.replacing,
            "unit_state": site.read_unit_state(),
            "client_files": ClientFiles("/ca", "/cert", "/key"),
            "manifest": str(replacement_host.get_manifest_path(site)) if self.distro is Distro.KUBEADM else None,
        }
        rows = replacement_host.read_members(self.cluster)
        new = [item for item in rows if item.peer_urls == (URL,) and item.member_id != "22"]
        if new and not new[0].is_learner and site.read_unit_state() == "active":
            joined = (make_status("n2", member_id=new[0].member_id, version="3.6.5"),)
            return etcd_clusters.with_certificate("n2", self.distro, **real, members=rows, status=joined)
        damaged = (site.folder / "db/member/damaged").exists()
        return etcd_clusters.damaged("n2", self.distro, **real, **({} if damaged else {"log_tail": ()}))

    def run_recovery(self, connect: Callable[[SimulatedHost], SimulatedRemote]) -> RecoveryResult:
        state = self.folder / "state"
        checkpoint = load_checkpoint(state, time.time())
        ident = "r1" if checkpoint is None else checkpoint.recovery_id
        began_s = time.monotonic()
        header = JournalHeader(ident, "prod", "recover", time.time(), 0.0, "me", "", (), "", os.getpid())
        journal, _ = open_recovery_journal(state, header, lambda: time.monotonic() - began_s)

        def reach(host: Host, _route: int) -> Remote:
            return connect(self.sites[host.name]) if host.name else LocalRemote(LOCAL_HOST)

        runner = SshStepRunner([site.host for site in self.sites.values()], reach, SCRIPT_PATH)
        saved = ("sh", "-c", 'echo taken >>"$1"', "sh", str(self.folder / "snapshots"))
        options = RecoveryOptions("prod", ident, yes=True, snapshot=saved)
        pause: Callable[[float], None] = lambda _: time.sleep(0.05)  # noqa: E731
        return RecoveryExecutor(runner, journal, options, self.observe, 90.0, sleep=pause).run(checkpoint)

    def list_changes(self) -> list[str]:
        """Return the membership changes so far."""
        log: list[str] = json.loads(Path(f"{self.cluster}.log").read_text())
        return log


@pytest.fixture
def hosts(distro: Distro, tmp_path: Path) -> Iterator[ReplacementHosts]:
    made = ReplacementHosts(tmp_path, distro)
    try:
        yield made
    finally:
        for site in made.sites.values():
            site.stop_all()


def assert_replaced(hosts: ReplacementHosts) -> None:
    """Assert one new voter, the old data kept next to the new, and no step done twice."""
    assert hosts.list_changes() == ["remove", "add", "promote"]
    rows = replacement_host.read_members(hosts.cluster)
    assert [(item.member_id, item.is_learner) for item in rows] == [("11", False), ("33", False), ("77", False)]
    site, data = hosts.damaged_host, hosts.damaged_host.folder / "db"
    assert not (site.folder / "second-cluster").exists()
    aside = [item for item in data.glob("member.stressor-*") if (item / "damaged").exists()]
    assert len(aside) == 1
    assert (data / "member/wal/0.wal").exists()
    assert site.read_unit_state() == "active"
    assert not (data / "stressor-replace").exists()
    assert not list(site.folder.glob("etc/systemd/system/etcd.service.d/*.conf"))


@pytest.mark.parametrize("distro", [Distro.KUBEADM, Distro.SYSTEMD])
def test_member_is_replaced_after_a_snapshot(hosts: ReplacementHosts) -> None:
    result = hosts.run_recovery(SimulatedRemote)
    failed = [item for each in result.plan_results for item in each.step_results if item.state != "done"]
    assert failed == []
    assert isinstance(result.decision, NoActionNeeded), result.decision
    assert [(item.plan.level, item.is_complete) for item in result.plan_results] == [(RecoveryLevel.REPLACE, True)]
    assert_replaced(hosts)
    assert (hosts.folder / "snapshots").read_text() == "taken\n"


@pytest.mark.parametrize(
    ("distro", "verb"),
    [*((Distro.KUBEADM, verb) for verb in STEPS), *((Distro.SYSTEMD, verb) for verb in CONFIG_STEPS)],
)
@pytest.mark.ci
def test_i7_replacement_killed_after_any_step_completes_on_rerun(hosts: ReplacementHosts, verb: str) -> None:
    child = os.fork()
    if child == 0:
        with contextlib.suppress(BaseException):
            hosts.run_recovery(lambda site: KillingRemote(site, verb))
        os._exit(0)
    _, ended = os.waitpid(child, 0)
    assert os.WTERMSIG(ended) == signal.SIGKILL
    result = hosts.run_recovery(SimulatedRemote)
    assert isinstance(result.decision, NoActionNeeded), result.decision
    assert_replaced(hosts)
