"""Three real etcd members on loopback as recovery hosts. Diagnosis and kills are real; systemctl is a fake."""

import os
import shlex
import time
from dataclasses import replace
from pathlib import Path

from stressor.access.ssh.connect import connect
from stressor.base.model.hosts import Host, Route, Transport
from stressor.engine.journal.reader import JournalHeader
from stressor.safety.etcd.diagnose.collector import BUDGET_S, EtcdDiagnoser
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover.checkpoint import open_recovery_journal
from stressor.safety.etcd.recover.executor import RecoveryExecutor, RecoveryResult
from stressor.safety.etcd.recover.model import SCRIPT_PATH, AttemptedLevels, RecoveryOptions
from stressor.safety.etcd.recover.service import QUICK_DIAGNOSIS_S
from stressor.safety.etcd.recover.step_runner import SshStepRunner
from tests.support.etcd_cluster import EtcdCluster, EtcdMember
from tests.support.recovery_host import SimulatedHost, SimulatedRemote

LOCAL_ROUTES = (Route("127.0.0.1"),)


class RecoveryCluster:
    """The three members as recovery hosts. `thorough_s` is twice the normal budget, because all share this machine."""

    thorough_s = 2 * BUDGET_S
    cluster_uid: str | None = None

    def __init__(self, etcds: EtcdCluster, folder: Path) -> None:
        self.etcds, self.folder = etcds, folder
        self.sites = {etcd_member.name: self._create_host(etcd_member) for etcd_member in etcds.members}
        self.hosts = [self.build_host(etcd_member) for etcd_member in etcds.members]
        self.observations: list[tuple[MemberFacts, ...]] = []

    @staticmethod
    def build_host(member: EtcdMember) -> Host:
        """Return the member's host, which is this machine."""
        return Host(member.name, LOCAL_ROUTES, transport=Transport.LOCAL, etcd_data_dir=str(member.data))

    def _create_host(self, member: EtcdMember) -> SimulatedHost:
        site = SimulatedHost(self.folder / member.name, member.name)
        (site.folder / "etcd.pid").write_text(f"{member.process.pid if member.process else 0}\n")
        kubelet = site.folder / "bin/kubelet"
        line = shlex.join(self.etcds.build_command(member))
        text = kubelet.read_text().partition("db=")[0]
        kubelet.write_text(
            f'{text}setsid {line} >>{member.log} 2>&1 </dev/null &\necho $! >"$SITE/etcd.pid"\n'
            'echo $! >>"$SITE/groups"\n'
        )
        return site

    def observe(self, thorough: bool) -> tuple[MemberFacts, ...]:
        """Run a real diagnosis, then fill in the unit (there is no systemd) and processes hidden by a container."""
        budget_s = self.thorough_s if thorough else QUICK_DIAGNOSIS_S
        diagnoser = EtcdDiagnoser(
            lambda host, route: connect(host, route=route), budget_s=budget_s, cluster_uid=self.cluster_uid
        )
        members = diagnoser.collect_facts(self.hosts)
        self.observations.append(
            tuple(
                replace(
                    facts,
                    distro=Distro.SYSTEMD,
                    unit="etcd.service",
                    unit_state=self.sites[facts.host].read_unit_state(),
                    processes=facts.processes or (),
                )
                for facts in members
            )
        )
        return self.observations[-1]

    def recover(
        self,
        tried: AttemptedLevels = frozenset(),
        *,
        yes: bool = False,
        no_snapshot: str = "",
        set_aside: frozenset[str] = frozenset(),
    ) -> RecoveryResult:
        header = JournalHeader("r1", "prod", "recover", time.time(), 0.0, "me", "", (), "", os.getpid())
        began_s = time.monotonic()
        journal, _ = open_recovery_journal(self.folder / "state", header, lambda: time.monotonic() - began_s)

        def reach(host: Host, _route: int) -> SimulatedRemote:
            return SimulatedRemote(self.sites[host.name])

        runner = SshStepRunner(self.hosts, reach, SCRIPT_PATH)
        options = RecoveryOptions("prod", "r1", attempted=tried, yes=yes, no_snapshot=no_snapshot, set_aside=set_aside)
        return RecoveryExecutor(runner, journal, options, self.observe, 120.0).run()
