"""Replacement of a real etcd member with a damaged raft log.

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

from stressor.core.ladder import NotNeeded, Rung
from stressor.core.member import Distro, MemberFacts
from stressor.core.replacing import shortfalls
from stressor.lab.places import places
from stressor.probes.etcd_api import MEMBERS
from tests.engine import replace_site as r
from tests.engine.recover_site import SiteRemote, until
from tests.engine.test_recover_etcd import KEY, kept
from tests.engine.ward import Ward
from tests.etcd_loads import hand_over
from tests.etcds import Etcds, Member, binary, running_etcds
from tests.sshd import is_alive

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


class Sickbed(Ward):
    """Three hosts, of which n2 starts its member from a manifest or a unit."""

    def __init__(self, etcds: Etcds, folder: Path, distro: Distro) -> None:
        super().__init__(etcds, folder)
        self.distro, self.sick = distro, etcds.members[1]
        kept = [one for one in etcds.argv(self.sick)[1:] if "initial-cluster" not in one]
        alone = f"--initial-cluster=n2=https://127.0.0.1:{self.sick.peer_port}"
        start = START.format(program=etcds.program, log=self.sick.log)
        r.lay_out(self.sites["n2"], distro, (*kept, alone), start, self.sick.data)

    def observe(self, thorough: bool) -> tuple[MemberFacts, ...]:
        """Add the unit and manifest, which a real diagnosis finds in /etc."""
        pod = self.distro is Distro.KUBEADM
        papers: Any = {
            "distro": self.distro,
            "unit": "kubelet.service" if pod else "etcd.service",
            "manifest": str(r.manifest_of(self.sites["n2"])) if pod else None,
        }
        found = tuple(replace(one, **papers) for one in super().observe(thorough))
        log = tuple(self.sick.log.read_text(errors="replace").splitlines()[-80:])
        self.seen[-1] = tuple(
            replace(one, log_tail=log) if one.host == "n2" and not one.processes else one for one in found
        )
        return self.seen[-1]

    def start(self) -> int:
        """Start the member through its unit and return the pid."""
        SiteRemote(self.sites["n2"]).run(("systemctl", "start", "etcd.service"), deadline_s=10.0)
        return int((self.sites["n2"].folder / "etcd.pid").read_text())

    def damage(self) -> None:
        """Roll the member's data back behind what the leader has recorded, so that it panics.

        A newly elected leader would send the missing entries instead, so this may take several attempts.
        """
        pid = None
        for _ in range(3):
            pid = self._set_back(pid)
            with contextlib.suppress(AssertionError):
                until(lambda one=pid: not is_alive(one), 10.0)
                break
        assert "tocommit" in self.sick.log.read_text()

    def _set_back(self, pid: int | None) -> int:
        """Restore an older copy of the data, start the member and return its pid."""
        old = Path(tempfile.mkdtemp(dir=self.etcds.folder))
        self._stop(self.sick, pid)
        shutil.copytree(self.sick.data, old / "old")
        pid = self.start()
        self.etcds.wait_for_leader()
        hand_over(self.etcds, Random(1), spared=self.sick.name)
        self.etcds.wait_for_leader()
        for _ in range(20):
            self.etcds.ask(self.sick, "/v3/kv/put", KEY | {"value": "eWVz"})
        self._stop(self.sick, pid)
        self.sick.data.rename(old / "lost")
        (old / "old").rename(self.sick.data)
        return self.start()

    @staticmethod
    def _stop(member: Member, pid: int | None = None) -> None:
        known = pid or (member.process.pid if member.process else 0)
        os.kill(known, signal.SIGKILL)
        until(lambda: not is_alive(known))


@pytest.fixture(params=[Distro.KUBEADM, Distro.SYSTEMD])
def bed(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Sickbed]:
    with running_etcds(binary(places().cache), tmp_path / "etcds") as etcds:
        etcds.ask(etcds.members[0], "/v3/kv/put", KEY | {"value": "eWVz"})
        made = Sickbed(etcds, tmp_path / "hosts", request.param)
        try:
            yield made
        finally:
            for site in made.sites.values():
                site.end()


def test_a_damaged_member_makes_way_for_a_new_one(bed: Sickbed) -> None:
    etcds, data = bed.etcds, bed.sick.data
    bed.damage()
    climbed = bed.recover(yes=True, no_snapshot="a test has one")
    failed = [one for each in climbed.performed for one in each.ended if one.state != "done"]
    assert failed == []
    assert isinstance(climbed.decision, NotNeeded), climbed.decision
    assert [(one.plan.rung, one.whole) for one in climbed.performed] == [(Rung.REPLACE, True)]
    assert shortfalls(bed.seen[0], bed.seen[-1]) == ()
    lists = [etcds.ask(one, MEMBERS, {})["members"] for one in etcds.members]
    assert lists[0] == lists[1] == lists[2]
    values = kept(etcds)
    assert values[0] == values[1] == values[2]
    (aside,) = data.glob("member.stressor-*")
    assert list(aside.glob("wal/*.wal"))
