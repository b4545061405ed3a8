"""replace.sh in every installed shell. Data is moved only after the join configuration is verified."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Distro, MemberIdentity
from stressor.safety.etcd.recover.model import SCRIPT_PATH, RecoveryLevel, RecoveryOptions, RecoveryStep
from stressor.safety.etcd.recover.replace_member import ReplacementStepBuilder, StartConfig, find_start_config
from stressor.safety.etcd.recover.step_runner import SshStepRunner, StepResult, StepState
from tests.safety.etcd.recover.test_recover_script import INSTALLED_SHELLS, SHELLS
from tests.support import etcd_clusters, replacement_host
from tests.support.recovery_host import SimulatedHost, SimulatedRemote

BUILDER = ReplacementStepBuilder(RecoveryOptions("prod", "r1"), RecoveryLevel.REPLACE)
URL = "https://10.0.0.2:2380"
IDENTITY = MemberIdentity("22", "n2", (URL,))
CLUSTER = f"n1=https://10.0.0.1:2380,n2={URL}"

pytestmark = pytest.mark.slow


class DamagedHost:
    """A `distro` host whose member was the cluster's first."""

    def __init__(self, site: SimulatedHost, distro: Distro) -> None:
        self.site, self.distro, self.data = site, distro, site.folder / "db"
        flags = ("--name=n2", f"--data-dir={self.data}", f"--initial-advertise-peer-urls={URL}")
        replacement_host.configure_host(site, distro, (*flags, f"--initial-cluster=n2={URL}"), "exit 0")
        (self.data / "member/snap/db").touch()
        self._runner = SshStepRunner([site.host], lambda *_: SimulatedRemote(site), SCRIPT_PATH)
        manifest = str(replacement_host.get_manifest_path(site)) if distro is Distro.KUBEADM else None
        self.facts: MemberFacts = etcd_clusters.damaged(site.name, distro, data_dir=str(self.data), manifest=manifest)
        start_config = find_start_config(self.facts)
        assert start_config is not None
        self.start_config: StartConfig = start_config

    def run_step(self, step: RecoveryStep) -> StepResult:
        return self._runner.run_steps((step,), 60.0)[0]

    def run_with_lease(self, step: Callable[..., RecoveryStep]) -> StepResult:
        """Take the lease, then run a step that needs the start configuration."""
        assert self.run_step(BUILDER.hold_host(self.facts)).state is StepState.DONE
        return self.run_step(step(self.facts, self.start_config, IDENTITY, CLUSTER))

    @property
    def config_path(self) -> Path:
        """The manifest or environment file that an operator edits."""
        folder = self.site.folder
        kubeadm = self.distro is Distro.KUBEADM
        return replacement_host.get_manifest_path(self.site) if kubeadm else folder / "etc/etcd.env"

    def close(self) -> None:
        self._runner.close()
        self.site.stop_all()


@pytest.fixture(params=INSTALLED_SHELLS)
def site(request: pytest.FixtureRequest, tmp_path: Path) -> SimulatedHost:
    return SimulatedHost(tmp_path / "n2", "n2", shell=SHELLS[request.param])


@pytest.fixture
def pod(site: SimulatedHost) -> Iterator[DamagedHost]:
    made = DamagedHost(site, Distro.KUBEADM)
    yield made
    made.close()


@pytest.fixture
def unit(site: SimulatedHost) -> Iterator[DamagedHost]:
    made = DamagedHost(site, Distro.SYSTEMD)
    yield made
    made.close()


def test_manifest_gets_the_join_flags_before_the_data_moves(pod: DamagedHost) -> None:
    before = pod.config_path.read_text()
    assert pod.run_with_lease(BUILDER.prepare_join).detail == "prepared"
    assert pod.config_path.read_text() == before
    assert pod.run_with_lease(BUILDER.move_data_aside).state is StepState.DONE
    old = f"    - --initial-cluster=n2={URL}\n"
    new = f"    - --initial-cluster={CLUSTER}\n    - --initial-cluster-state=existing\n"
    assert pod.config_path.read_text() == before.replace(old, new)
    (copy,) = (pod.site.folder / "etc/kubernetes/stressor").glob("etcd.yaml.*")
    assert copy.read_text() == before
    assert not (pod.data / "member").exists()
    (aside,) = pod.data.glob("member.stressor-*")
    assert (aside / "snap/db").exists()


def test_unit_gets_the_join_variables_from_a_drop_in(unit: DamagedHost) -> None:
    before = unit.config_path.read_text()
    assert unit.run_with_lease(BUILDER.prepare_join).detail == "prepared"
    assert unit.run_with_lease(BUILDER.move_data_aside).state is StepState.DONE
    assert unit.config_path.read_text() == before
    drop_in = unit.site.folder / "etc/systemd/system/etcd.service.d/zz-stressor-replace.env"
    assert drop_in.read_text().splitlines() == [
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
def test_a_manifest_that_may_start_another_etcd_is_refused(pod: DamagedHost, old: str, new: str) -> None:
    text = pod.config_path.read_text()
    assert old in text
    pod.config_path.write_text(text.replace(old, new))
    assert pod.run_with_lease(BUILDER.prepare_join).state is StepState.REFUSED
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
def test_a_unit_that_may_start_another_etcd_is_refused(unit: DamagedHost, more: str) -> None:
    unit.config_path.write_text(f"{unit.config_path.read_text()}{more}\n")
    assert unit.run_with_lease(BUILDER.prepare_join).state is StepState.REFUSED


@pytest.mark.parametrize("line", ["ETCD_NAME=n2", "ETCD_DATA_DIR=", f"PEER_URLS={URL}"])
def test_a_unit_that_is_not_known_to_start_this_member_is_refused(unit: DamagedHost, line: str) -> None:
    text = unit.config_path.read_text()
    assert line in text
    unit.config_path.write_text(text.replace(line, f"#{line}"))
    assert "does not name member n2" in unit.run_with_lease(BUILDER.prepare_join).detail


def test_a_unit_whose_flags_are_on_its_command_line_is_refused(unit: DamagedHost) -> None:
    """etcd rejects a flag that is also set as a variable."""
    (unit.site.folder / "words").write_text("--initial-cluster-state=new")
    assert "--initial-cluster-state=new" in unit.run_with_lease(BUILDER.prepare_join).detail


def test_a_script_that_starts_etcd_is_refused(unit: DamagedHost) -> None:
    (unit.site.folder / "bin/etcd").unlink()
    (unit.site.folder / "bin/etcd").write_text("#!/bin/sh\nexec docker run etcd\n")
    assert "which is not the etcd binary" in unit.run_with_lease(BUILDER.prepare_join).detail


def test_a_unit_that_reads_another_file_later_is_refused(unit: DamagedHost) -> None:
    folder = unit.site.folder / "etc/systemd/system/etcd.service.d"
    folder.mkdir(parents=True)
    (folder / "zzz.conf").write_text("[Service]\nEnvironmentFile=/etc/other.env\n")
    assert "does not read" in unit.run_with_lease(BUILDER.prepare_join).detail
    assert not list(folder.glob("zz-*.conf"))


def test_data_is_not_moved_without_the_join_configuration(unit: DamagedHost) -> None:
    """The drop-in was removed after the prepare step."""
    assert unit.run_with_lease(BUILDER.prepare_join).state is StepState.DONE
    folder = unit.site.folder / "etc/systemd/system/etcd.service.d"
    (folder / "zz-stressor-replace.conf").rename(folder / "away")
    SimulatedRemote(unit.site).run(("systemctl", "daemon-reload"), deadline_s=10.0)
    result = unit.run_with_lease(BUILDER.move_data_aside)
    assert result.state is StepState.REFUSED
    assert "the join configuration is not in effect" in result.detail
    assert (unit.data / "member/snap/db").exists()


def test_running_etcd_keeps_its_data(pod: DamagedHost) -> None:
    pod.site.start_etcd()
    pod.run_step(BUILDER.hold_host(pod.facts))
    halt = BUILDER.halt_unit(pod.facts)
    result = pod.run_step(replace(halt, argv=(*halt.argv[:-1], "0")))
    assert "etcd is running" in result.detail
    assert pod.site.read_unit_state() == "active"
    assert "holds the lock" in pod.run_with_lease(BUILDER.move_data_aside).detail
    assert (pod.data / "member/snap/db").exists()


@pytest.fixture
def peer(site: SimulatedHost, tmp_path: Path) -> Iterator[Callable[[RecoveryStep], StepResult]]:
    """A healthy member's host, which changes the member list."""
    replacement_host.write_member_list(tmp_path / "cluster.json")
    replacement_host.install_fake_gateway(site, tmp_path / "cluster.json")
    runner = SshStepRunner([site.host], lambda *_: SimulatedRemote(site), SCRIPT_PATH)
    yield lambda step: runner.run_steps((step,), 60.0)[0]
    runner.close()
    site.stop_all()


@pytest.mark.parametrize(
    ("identity", "count", "message"),
    [
        (IDENTITY, 4, "the member list has changed"),
        (replace(IDENTITY, peer_urls=("https://10.0.0.1:2380",)), 3, "does not have the peer URL"),
        (replace(IDENTITY, member_id="99"), 3, "a new member already uses its peer URL"),
    ],
)
def test_remove_is_refused_if_the_member_list_differs(
    peer: Callable[[RecoveryStep], StepResult], tmp_path: Path, identity: MemberIdentity, count: int, message: str
) -> None:
    before = replacement_host.read_members(tmp_path / "cluster.json")
    result = peer(BUILDER.remove_member(etcd_clusters.with_certificate("n2"), etcd_clusters.FILES, identity, count))
    assert (result.state, message in result.detail) == (StepState.REFUSED, True), result
    assert replacement_host.read_members(tmp_path / "cluster.json") == before


def test_add_needs_the_removal_and_promote_needs_a_synced_learner(
    peer: Callable[[RecoveryStep], StepResult], tmp_path: Path
) -> None:
    facts = etcd_clusters.with_certificate("n2")
    assert (
        "member 22 is still in the member list"
        in peer(BUILDER.add_learner(facts, etcd_clusters.FILES, IDENTITY)).detail
    )
    for _ in range(2):
        assert peer(BUILDER.remove_member(facts, etcd_clusters.FILES, IDENTITY, 3)).state is StepState.DONE
    for _ in range(2):
        assert peer(BUILDER.add_learner(facts, etcd_clusters.FILES, IDENTITY)).state is StepState.DONE
    assert "which is in sync" in peer(BUILDER.promote_learner(facts, etcd_clusters.FILES, IDENTITY)).detail
    new = replacement_host.read_members(tmp_path / "cluster.json")[-1]
    assert (new.peer_urls, new.is_learner) == ((URL,), True)


def test_finish_is_refused_until_the_member_has_a_wal(unit: DamagedHost) -> None:
    assert unit.run_with_lease(BUILDER.prepare_join).state is StepState.DONE
    assert "the member has not joined" in unit.run_step(BUILDER.finish_join(unit.facts, unit.start_config)).detail
    (unit.data / "member/wal").mkdir()
    (unit.data / "member/wal/0.wal").touch()
    assert unit.run_step(BUILDER.finish_join(unit.facts, unit.start_config)).state is StepState.DONE
    assert not list(unit.site.folder.glob("etc/systemd/system/etcd.service.d/*.conf"))
