"""replace.sh in every installed shell. Data is moved only after the join configuration is verified."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.core.ladder import SCRIPT_PATH, Options, Rung, Step
from stressor.core.member import Distro, MemberFacts, Seat
from stressor.core.replace_steps import Papers, Replacer, papers_of
from stressor.engine.recover_crew import Crew, StepEnded, StepState
from tests.engine import replace_site as r
from tests.engine.recover_site import Site, SiteRemote
from tests.engine.test_recover_script import HERE, SHELLS
from tests.recovery import clusters as c

HAND = Replacer(Options("prod", "r1"), Rung.REPLACE)
URL = "https://10.0.0.2:2380"
SEAT = Seat("22", "n2", (URL,))
CLUSTER = f"n1=https://10.0.0.1:2380,n2={URL}"

pytestmark = pytest.mark.slow


class Patient:
    """A `distro` host whose member was the cluster's first."""

    def __init__(self, site: Site, distro: Distro) -> None:
        self.site, self.distro, self.data = site, distro, site.folder / "db"
        flags = ("--name=n2", f"--data-dir={self.data}", f"--initial-advertise-peer-urls={URL}")
        r.lay_out(site, distro, (*flags, f"--initial-cluster=n2={URL}"), "exit 0")
        (self.data / "member/snap/db").touch()
        self._crew = Crew([site.host], lambda *_: SiteRemote(site), SCRIPT_PATH)
        manifest = str(r.manifest_of(site)) if distro is Distro.KUBEADM else None
        self.own: MemberFacts = c.damaged(site.name, distro, data_dir=str(self.data), manifest=manifest)
        papers = papers_of(self.own)
        assert papers is not None
        self.papers: Papers = papers

    def do(self, step: Step) -> StepEnded:
        return self._crew.work((step,), 60.0)[0]

    def held(self, step: Callable[..., Step]) -> StepEnded:
        """Take the lease, then run a step that needs the start configuration."""
        assert self.do(HAND.hold(self.own)).state is StepState.DONE
        return self.do(step(self.own, self.papers, SEAT, CLUSTER))

    @property
    def paper(self) -> Path:
        """The manifest or environment file that an operator edits."""
        folder = self.site.folder
        kubeadm = self.distro is Distro.KUBEADM
        return r.manifest_of(self.site) if kubeadm else folder / "etc/etcd.env"

    def close(self) -> None:
        self._crew.close()
        self.site.end()


@pytest.fixture(params=HERE)
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Site:
    return Site(tmp_path / "n2", "n2", shell=SHELLS[request.param])


@pytest.fixture
def pod(site: Site) -> Iterator[Patient]:
    made = Patient(site, Distro.KUBEADM)
    yield made
    made.close()


@pytest.fixture
def unit(site: Site) -> Iterator[Patient]:
    made = Patient(site, Distro.SYSTEMD)
    yield made
    made.close()


def test_the_manifest_says_that_it_joins_before_the_data_moves(pod: Patient) -> None:
    before = pod.paper.read_text()
    assert pod.held(HAND.prepare).detail == "prepared"
    assert pod.paper.read_text() == before
    assert pod.held(HAND.aside).state is StepState.DONE
    old = f"    - --initial-cluster=n2={URL}\n"
    new = f"    - --initial-cluster={CLUSTER}\n    - --initial-cluster-state=existing\n"
    assert pod.paper.read_text() == before.replace(old, new)
    (copy,) = (pod.site.folder / "etc/kubernetes/stressor").glob("etcd.yaml.*")
    assert copy.read_text() == before
    assert not (pod.data / "member").exists()
    (aside,) = pod.data.glob("member.stressor-*")
    assert (aside / "snap/db").exists()


def test_the_unit_is_told_by_a_file_that_systemd_reads_last(unit: Patient) -> None:
    before = unit.paper.read_text()
    assert unit.held(HAND.prepare).detail == "prepared"
    assert unit.held(HAND.aside).state is StepState.DONE
    assert unit.paper.read_text() == before
    told = unit.site.folder / "etc/systemd/system/etcd.service.d/zz-stressor-replace.env"
    assert told.read_text().splitlines() == [
        f"ETCD_INITIAL_CLUSTER={CLUSTER}",
        "ETCD_INITIAL_CLUSTER_STATE=existing",
    ]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("--name=n2", "--name=n3"),
        (URL, "https://10.0.0.3:2380"),
        ("path: /", "path: /elsewhere/"),
        ("    - etcd\n", "    - sh\n"),
        ("--initial-cluster=", "'--initial-cluster="),
        ("    - --initial-cluster=", "    #"),
        ("- --name", "- --config-file=/etc/etcd.yaml\n    - --name"),
        ("- --name", "- --force-new-cluster\n    - --name"),
        ("    name: etcd\n", "    env:\n    - name: ETCD_WAL_DIR\n    name: etcd\n"),
    ],
)
def test_a_manifest_that_may_start_another_etcd_is_refused(pod: Patient, old: str, new: str) -> None:
    text = pod.paper.read_text()
    assert old in text
    pod.paper.write_text(text.replace(old, new))
    assert pod.held(HAND.prepare).state is StepState.REFUSED
    assert not (pod.data / "stressor-replace").exists()


@pytest.mark.parametrize(
    "more",
    [
        "ETCD_CONFIG_FILE=/etc/etcd.yaml",
        "ETCD_DISCOVERY_SRV=example.org",
        'DAEMON_ARGS="--force-new-cluster"',
        'DAEMON_ARGS="--log-level=info --initial-cluster-state=new"',
    ],
)
def test_a_unit_that_may_start_another_etcd_is_refused(unit: Patient, more: str) -> None:
    unit.paper.write_text(f"{unit.paper.read_text()}{more}\n")
    assert unit.held(HAND.prepare).state is StepState.REFUSED


@pytest.mark.parametrize("line", ["ETCD_NAME=n2", "ETCD_DATA_DIR=", f"PEER_URLS={URL}"])
def test_a_unit_that_is_not_known_to_start_this_member_is_refused(unit: Patient, line: str) -> None:
    text = unit.paper.read_text()
    assert line in text
    unit.paper.write_text(text.replace(line, f"#{line}"))
    assert "does not name member n2" in unit.held(HAND.prepare).detail


def test_a_unit_whose_flags_are_on_its_command_line_is_refused(unit: Patient) -> None:
    """etcd rejects a flag that is also set as a variable."""
    (unit.site.folder / "words").write_text("--initial-cluster-state=new")
    assert "--initial-cluster-state=new" in unit.held(HAND.prepare).detail


def test_a_script_that_starts_etcd_is_refused(unit: Patient) -> None:
    (unit.site.folder / "bin/etcd").unlink()
    (unit.site.folder / "bin/etcd").write_text("#!/bin/sh\nexec docker run etcd\n")
    assert "which is not the etcd binary" in unit.held(HAND.prepare).detail


def test_a_unit_that_reads_another_file_later_is_refused(unit: Patient) -> None:
    folder = unit.site.folder / "etc/systemd/system/etcd.service.d"
    folder.mkdir(parents=True)
    (folder / "zzz.conf").write_text("[Service]\nEnvironmentFile=/etc/other.env\n")
    assert "does not read" in unit.held(HAND.prepare).detail
    assert not list(folder.glob("zz-*.conf"))


def test_the_data_stays_where_it_is_not_proven_that_the_next_start_joins(unit: Patient) -> None:
    """The drop-in was removed after the prepare step."""
    assert unit.held(HAND.prepare).state is StepState.DONE
    folder = unit.site.folder / "etc/systemd/system/etcd.service.d"
    (folder / "zz-stressor-replace.conf").rename(folder / "away")
    SiteRemote(unit.site).run(("systemctl", "daemon-reload"), deadline_s=10.0)
    ended = unit.held(HAND.aside)
    assert ended.state is StepState.REFUSED
    assert "the join configuration is not in effect" in ended.detail
    assert (unit.data / "member/snap/db").exists()


def test_an_etcd_that_lives_keeps_its_data(pod: Patient) -> None:
    pod.site.etcd()
    pod.do(HAND.hold(pod.own))
    halt = HAND.halt(pod.own)
    ended = pod.do(replace(halt, argv=(*halt.argv[:-1], "0")))
    assert "etcd is running" in ended.detail
    assert pod.site.unit() == "active"
    assert "holds the lock" in pod.held(HAND.aside).detail
    assert (pod.data / "member/snap/db").exists()


@pytest.fixture
def peer(site: Site, tmp_path: Path) -> Iterator[Callable[[Step], StepEnded]]:
    """A healthy member's host, which changes the member list."""
    r.found_cluster(tmp_path / "cluster.json")
    r.with_gateway(site, tmp_path / "cluster.json")
    crew = Crew([site.host], lambda *_: SiteRemote(site), SCRIPT_PATH)
    yield lambda step: crew.work((step,), 60.0)[0]
    crew.close()
    site.end()


@pytest.mark.parametrize(
    ("seat", "count", "told"),
    [
        (SEAT, 4, "the member list has changed"),
        (replace(SEAT, peer_urls=("https://10.0.0.1:2380",)), 3, "does not have the peer URL"),
        (replace(SEAT, member_id="99"), 3, "a new member already uses its peer URL"),
    ],
)
def test_only_the_member_that_was_meant_leaves_the_list(
    peer: Callable[[Step], StepEnded], tmp_path: Path, seat: Seat, count: int, told: str
) -> None:
    before = r.read_members(tmp_path / "cluster.json")
    ended = peer(HAND.remove(c.known("n2"), c.FILES, seat, count))
    assert (ended.state, told in ended.detail) == (StepState.REFUSED, True), ended
    assert r.read_members(tmp_path / "cluster.json") == before


def test_no_member_is_added_before_the_old_one_is_gone_nor_votes_before_it_is_in_step(
    peer: Callable[[Step], StepEnded], tmp_path: Path
) -> None:
    own = c.known("n2")
    assert "member 22 is still in the member list" in peer(HAND.add(own, c.FILES, SEAT)).detail
    for _ in range(2):
        assert peer(HAND.remove(own, c.FILES, SEAT, 3)).state is StepState.DONE
    for _ in range(2):
        assert peer(HAND.add(own, c.FILES, SEAT)).state is StepState.DONE
    assert "which is in sync" in peer(HAND.promote(own, c.FILES, SEAT)).detail
    new = r.read_members(tmp_path / "cluster.json")[-1]
    assert (new.peer_urls, new.is_learner) == ((URL,), True)


def test_nothing_is_taken_back_before_it_has_a_log_of_its_own(unit: Patient) -> None:
    assert unit.held(HAND.prepare).state is StepState.DONE
    assert "the member has not joined" in unit.do(HAND.finish(unit.own, unit.papers)).detail
    (unit.data / "member/wal").mkdir()
    (unit.data / "member/wal/0.wal").touch()
    assert unit.do(HAND.finish(unit.own, unit.papers)).state is StepState.DONE
    assert not list(unit.site.folder.glob("etc/systemd/system/etcd.service.d/*.conf"))
