"""Three real etcd members on loopback as recovery hosts. Diagnosis and kills are real; systemctl is a fake."""

import os
import shlex
import time
from dataclasses import replace
from pathlib import Path

from stressor.cli.recover_flow import QUICK_S
from stressor.core.ladder import SCRIPT_PATH, Options, Tried
from stressor.core.member import Distro, MemberFacts
from stressor.engine.diagnose import BUDGET_S, Diagnoser
from stressor.engine.recover import Climbed, Climber
from stressor.engine.recover_crew import Crew
from stressor.engine.recover_trail import open_trail
from stressor.journal import Header
from stressor.model import Host, Route, Transport
from stressor.remote.connect import connect
from tests.engine.recover_site import Site, SiteRemote
from tests.etcds import Etcds, Member

HERE = (Route("127.0.0.1"),)


class Ward:
    """The three members as recovery hosts. `thorough_s` is twice the normal budget, because all share this machine."""

    thorough_s = 2 * BUDGET_S

    def __init__(self, etcds: Etcds, folder: Path) -> None:
        self.etcds, self.folder = etcds, folder
        self.sites = {one.name: self._site(one) for one in etcds.members}
        self.hosts = [self.host(one) for one in etcds.members]
        self.seen: list[tuple[MemberFacts, ...]] = []

    @staticmethod
    def host(member: Member) -> Host:
        """Return the member's host, which is this machine."""
        return Host(member.name, HERE, transport=Transport.LOCAL, etcd_data_dir=str(member.data))

    def _site(self, member: Member) -> Site:
        site = Site(self.folder / member.name, member.name)
        (site.folder / "etcd.pid").write_text(f"{member.process.pid if member.process else 0}\n")
        kubelet = site.folder / "bin/kubelet"
        line = shlex.join(self.etcds.argv(member))
        text = kubelet.read_text().partition("db=")[0]
        kubelet.write_text(
            f'{text}setsid {line} >>{member.log} 2>&1 </dev/null &\necho $! >"$SITE/etcd.pid"\n'
            'echo $! >>"$SITE/groups"\n'
        )
        return site

    def observe(self, thorough: bool) -> tuple[MemberFacts, ...]:
        """Run a real diagnosis, then fill in the unit (there is no systemd) and processes hidden by a container."""
        budget_s = self.thorough_s if thorough else QUICK_S
        asking = Diagnoser(lambda host, route: connect(host, route=route), budget_s=budget_s)
        found = asking.ask(self.hosts)
        self.seen.append(
            tuple(
                replace(
                    own,
                    distro=Distro.SYSTEMD,
                    unit="etcd.service",
                    unit_state=self.sites[own.host].unit(),
                    processes=own.processes or (),
                )
                for own in found
            )
        )
        return self.seen[-1]

    def recover(self, tried: Tried = frozenset(), *, yes: bool = False, no_snapshot: str = "") -> Climbed:
        header = Header("r1", "prod", "recover", time.time(), 0.0, "me", "", (), "", os.getpid())
        began_s = time.monotonic()
        trail, _ = open_trail(self.folder / "state", header, lambda: time.monotonic() - began_s)

        def reach(host: Host, _route: int) -> SiteRemote:
            return SiteRemote(self.sites[host.name])

        crew = Crew(self.hosts, reach, SCRIPT_PATH)
        options = Options("prod", "r1", tried=tried, yes=yes, no_snapshot=no_snapshot)
        return Climber(crew, trail, options, self.observe, 120.0).climb()
