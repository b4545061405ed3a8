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

from stressor.core.ladder import SCRIPT_PATH, NotNeeded, Options, Rung
from stressor.core.member import ClientFiles, Distro, MemberFacts
from stressor.engine.recover import Climbed, Climber
from stressor.engine.recover_crew import HERE, Crew
from stressor.engine.recover_trail import left_behind, open_trail
from stressor.journal import Header
from stressor.model import Host
from stressor.remote.base import Remote
from stressor.remote.local import LocalRemote
from tests.core.members import LIST, status
from tests.engine import replace_site as r
from tests.engine.recover_site import Site, SiteRemote
from tests.engine.test_recover_killed import Fatal
from tests.recovery import clusters as c

STEPS = (
    *("probe", "hold", "prepare", "halt", "remove", "aside"),
    *("add", "start", "promote", "finish", "release"),
)
ON_PAPERS = ("prepare", "aside", "finish")
"""Steps that differ between a unit and a static pod."""
URL = LIST[1].peer_urls[0]

pytestmark = [pytest.mark.slow, pytest.mark.timeout(170)]


class Hosts:
    """Three hosts. n2 has a damaged log and was the first member, so its original flags would form a new cluster."""

    def __init__(self, folder: Path, distro: Distro) -> None:
        self.folder, self.distro, self.cluster = folder, distro, folder / "cluster.json"
        r.found_cluster(self.cluster)
        self.sites = {name: Site(folder / name, name) for name in c.HOSTS}
        for site in self.sites.values():
            r.with_gateway(site, self.cluster)
        self.sick = self.sites["n2"]
        flags = (
            f"--data-dir={self.sick.folder}/db",
            f"--initial-advertise-peer-urls={URL}",
            f"--initial-cluster=n2={URL}",
            "--name=n2",
        )
        r.lay_out(self.sick, distro, flags, r.START)
        (self.sick.folder / "db/member/damaged").touch()

    def observe(self, _thorough: bool) -> tuple[MemberFacts, ...]:
        """Build the facts that a diagnosis would collect."""
        rows = r.read_members(self.cluster)
        well = {name: c.known(name, self.distro, members=rows) for name in ("n1", "n3")}
        return well["n1"], self._sick(), well["n3"]

    def _sick(self) -> MemberFacts:
        site, found = self.sick, r.place(self.sick)
        real: dict[str, Any] = {
            "data_dir": str(site.folder / "db"),
            "storage": found.storage,
            "replacing": found.replacing,
            "unit_state": site.unit(),
            "client_files": ClientFiles("/ca", "/cert", "/key"),
            "manifest": str(r.manifest_of(site)) if self.distro is Distro.KUBEADM else None,
        }
        rows = r.read_members(self.cluster)
        new = [one for one in rows if one.peer_urls == (URL,) and one.member_id != "22"]
        if new and not new[0].is_learner and site.unit() == "active":
            joined = (status("n2", member_id=new[0].member_id, version="3.6.5"),)
            return c.known("n2", self.distro, **real, members=rows, status=joined)
        damaged = (site.folder / "db/member/damaged").exists()
        return c.damaged("n2", self.distro, **real, **({} if damaged else {"log_tail": ()}))

    def climb(self, connect: Callable[[Site], SiteRemote]) -> Climbed:
        state = self.folder / "state"
        left = left_behind(state, time.time())
        ident = "r1" if left is None else left.recovery
        began_s = time.monotonic()
        header = Header(ident, "prod", "recover", time.time(), 0.0, "me", "", (), "", os.getpid())
        trail, _ = open_trail(state, header, lambda: time.monotonic() - began_s)

        def reach(host: Host, _route: int) -> Remote:
            return connect(self.sites[host.name]) if host.name else LocalRemote(HERE)

        crew = Crew([site.host for site in self.sites.values()], reach, SCRIPT_PATH)
        saved = ("sh", "-c", 'echo taken >>"$1"', "sh", str(self.folder / "snapshots"))
        options = Options("prod", ident, yes=True, snapshot=saved)
        pause: Callable[[float], None] = lambda _: time.sleep(0.05)  # noqa: E731
        return Climber(crew, trail, options, self.observe, 90.0, pause=pause).climb(left)

    def changes(self) -> list[str]:
        """Return the membership changes so far."""
        found: list[str] = json.loads(Path(f"{self.cluster}.log").read_text())
        return found


@pytest.fixture
def hosts(distro: Distro, tmp_path: Path) -> Iterator[Hosts]:
    made = Hosts(tmp_path, distro)
    try:
        yield made
    finally:
        for site in made.sites.values():
            site.end()


def require_whole(hosts: Hosts) -> None:
    """Assert one new voter, the old data kept next to the new, and no step done twice."""
    assert hosts.changes() == ["remove", "add", "promote"]
    rows = r.read_members(hosts.cluster)
    assert [(one.member_id, one.is_learner) for one in rows] == [
        ("11", False),
        ("33", False),
        ("77", False),
    ]
    site, data = hosts.sick, hosts.sick.folder / "db"
    assert not (site.folder / "second-cluster").exists()
    aside = [one for one in data.glob("member.stressor-*") if (one / "damaged").exists()]
    assert len(aside) == 1
    assert (data / "member/wal/0.wal").exists()
    assert site.unit() == "active"
    assert not (data / "stressor-replace").exists()
    assert not list(site.folder.glob("etc/systemd/system/etcd.service.d/*.conf"))


@pytest.mark.parametrize("distro", [Distro.KUBEADM, Distro.SYSTEMD])
def test_a_member_makes_way_for_a_new_one(hosts: Hosts) -> None:
    climbed = hosts.climb(SiteRemote)
    failed = [one for each in climbed.performed for one in each.ended if one.state != "done"]
    assert failed == []
    assert isinstance(climbed.decision, NotNeeded), climbed.decision
    assert [(one.plan.rung, one.whole) for one in climbed.performed] == [(Rung.REPLACE, True)]
    require_whole(hosts)
    assert (hosts.folder / "snapshots").read_text() == "taken\n"


@pytest.mark.parametrize(
    ("distro", "verb"),
    [
        *((Distro.KUBEADM, verb) for verb in STEPS),
        *((Distro.SYSTEMD, verb) for verb in ON_PAPERS),
    ],
)
@pytest.mark.ci
def test_i7_a_replacement_killed_after_any_step_and_run_again(hosts: Hosts, verb: str) -> None:
    child = os.fork()
    if child == 0:
        with contextlib.suppress(BaseException):
            hosts.climb(lambda site: Fatal(site, verb))
        os._exit(0)
    _, ended = os.waitpid(child, 0)
    assert os.WTERMSIG(ended) == signal.SIGKILL
    again = hosts.climb(SiteRemote)
    assert isinstance(again.decision, NotNeeded), again.decision
    require_whole(hosts)
