"""A rolling reboot takes one host at a time, and only if the cluster can spare it."""

from dataclasses import replace
from typing import Any

import pytest

from stressor.base.errors import Refused
from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.model.diagnosis import ClusterState
from stressor.safety.etcd.model.readings import ListedMember
from stressor.track.psi.reboot.policy import BootLoader, NodeBootStatus, find_cluster_problems, find_reboot_blockers
from stressor.track.psi.reboot.rolling import RollingReboot, survey_hosts
from stressor.track.psi.reboot.session import MaintenanceHalted
from tests.support.etcd_members import IDS, MEMBER_LIST, NOW_UNIX_S, make_member, make_status
from tests.support.fake_reboot_cluster import C1, HOSTS, W1, FakeRebootCluster, build_boot_state

STEPS_PER_HOST = ("drain", "set", "reboot", "uncordon")
ALL_STEPS = [f"{step} {name}" for name in ("w1", "w2", "c1", "c2", "c3") for step in STEPS_PER_HOST]


def enable_psi(rolling: RollingReboot) -> None:
    for host in survey_hosts(rolling.host_ops, HOSTS, BootLoader.GRUB, on=True):
        rolling.switch_psi(host, on=True)


def expect_halt(fake: FakeRebootCluster, message: str) -> str:
    """Expect the reboot to halt with `message`, and return the reported leftovers."""
    rolling = fake.build_rolling_reboot()
    with pytest.raises(MaintenanceHalted, match=message):
        enable_psi(rolling)
    leftovers = "; ".join(note for notes in rolling.leftovers.values() for note in notes)
    assert {host.name for host in HOSTS if f"uncordon {host.name}" in leftovers} == fake.cordoned
    return leftovers


def test_workers_come_first_and_each_is_back_before_the_next_goes() -> None:
    fake = FakeRebootCluster()
    enable_psi(rolling := fake.build_rolling_reboot())
    assert fake.done == ALL_STEPS
    assert all(boot.psi for boot in fake.boots.values())
    assert not any(rolling.leftovers.values())


def test_host_already_in_the_target_state_is_not_rebooted() -> None:
    fake = FakeRebootCluster()
    fake.build_rolling_reboot().switch_psi(W1, on=False)
    assert (fake.done, fake.next_boot_psi) == (["set w1"], {"w1": False})


def test_existing_cordon_is_kept_and_reported() -> None:
    fake = FakeRebootCluster(cordoned={"w1"})
    with pytest.raises(Refused, match="kubectl uncordon w1"):
        enable_psi(fake.build_rolling_reboot())
    (alone,) = survey_hosts(fake, [W1], BootLoader.GRUB, on=True)
    (rolling := fake.build_rolling_reboot()).switch_psi(alone, on=True)
    assert fake.cordoned == {"w1"}
    assert rolling.leftovers["w1"] == ["it is cordoned: `kubectl uncordon w1`"]


@pytest.mark.parametrize(
    ("failing", "message", "steps", "leftover"),
    [
        ("drain", "disruption budget", "drain uncordon", ""),
        ("set", "no space", "drain set uncordon", "next boot may have psi=1"),
        ("reboot", "has not rebooted", "drain set reboot", "a reboot was requested"),
        ("boot", "is not back", "drain set reboot", "a reboot was requested"),
        ("obey", "without psi=1", "drain set reboot uncordon", "the kernel ignores it"),
        ("uncordon", "could not be uncordoned", "drain set reboot uncordon", "cordoned"),
    ],
)
def test_first_failure_halts_and_reports_leftovers(failing: str, message: str, steps: str, leftover: str) -> None:
    fake = FakeRebootCluster(failing={f"{failing} w1"})
    assert leftover in expect_halt(fake, message)
    assert fake.done == [f"{step} w1" for step in steps.split()]


def test_member_is_not_rebooted_if_etcd_degrades_during_the_drain() -> None:
    fake = FakeRebootCluster()
    fake.after["drain c1"] = lambda: fake.failing.add("etcd")
    expect_halt(fake, "etcd is not healthy")
    assert fake.done[-3:] == ["drain c1", "set c1", "uncordon c1"]


def test_node_uncordoned_by_another_user_is_not_rebooted() -> None:
    fake = FakeRebootCluster()
    fake.after["set w1"] = fake.cordoned.clear
    expect_halt(fake, "may have pods again")


def test_stale_cluster_snapshot_prevents_the_reboot() -> None:
    fake = FakeRebootCluster()
    fake.after["begin reboot w1"] = lambda: fake.wait(3600.0)
    expect_halt(fake, "is older than 120 s")
    assert "reboot w1" not in fake.done


def test_nothing_changes_if_the_lock_cannot_be_verified() -> None:
    fake = FakeRebootCluster()
    with pytest.raises(MaintenanceHalted, match="whose lock"):
        enable_psi(fake.build_rolling_reboot("whose lock?"))
    assert fake.done == []


@pytest.mark.parametrize("last", ALL_STEPS[:-1])
def test_i3_stop_starts_no_further_step_and_a_rerun_resumes(last: str) -> None:
    fake = FakeRebootCluster()
    fake.after[last] = fake.stop
    expect_halt(fake, "SIGINT")
    assert {step.split()[0] for step in fake.done[ALL_STEPS.index(last) + 1 :]} <= {"uncordon"}
    fake.stopped, fake.after, fake.cordoned = False, {}, set()
    fake.wait(60.0)
    enable_psi(fake.build_rolling_reboot())
    assert {boot.boot_id for boot in fake.boots.values()} == {f"{h.name}+" for h in HOSTS}


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        ({"openshift": True}, "--for openshift"),
        ({"container": True}, "it is a container"),
        ({"loaders": frozenset({BootLoader.GRUBBY})}, "no grub: use --for grubby"),
        ({"root": False}, "not root"),
        ({"systemd": False}, "no systemd"),
        ({"has_psi": False}, "built without"),
        ({"psi": None}, "cannot tell whether"),
        ({"etcd_count": 1}, "whose quorum stressor cannot check"),
        ({"boot_id": "here"}, "stressor itself"),
        ({"boot_id": "w1"}, "boot ID does not match exactly one"),
    ],
)
def test_one_unsupported_host_refuses_the_whole_reboot(overrides: dict[str, Any], message: str) -> None:
    fake = FakeRebootCluster()
    fake.boots["w2"] = replace(fake.boots["w2"], **overrides)
    with pytest.raises(Refused, match=f"w2: .*{message}"):
        enable_psi(fake.build_rolling_reboot())
    assert fake.done == []


@pytest.mark.parametrize("voters", [None, 1, 2])
def test_member_needed_for_quorum_is_not_rebooted(voters: int | None) -> None:
    healthy = FakeRebootCluster().snapshot_cluster()
    listed = MEMBER_LIST[:voters] if voters else None
    facts = [replace(make_member(name, members=listed), host=f"c{name[1]}") for name in IDS][:voters]
    small = replace(healthy, etcd=diagnose_cluster(facts, now_unix_s=NOW_UNIX_S))
    assert C1.name == "c1"
    assert "may lose its quorum" in "".join(find_reboot_blockers(C1, build_boot_state(C1), small))
    assert [*find_reboot_blockers(W1, build_boot_state(W1), small)] == []


@pytest.mark.parametrize("state", sorted({*ClusterState} - {ClusterState.HEALTHY}))
def test_i4_any_etcd_state_but_healthy_blocks_reboots(state: ClusterState) -> None:
    healthy = FakeRebootCluster().snapshot_cluster()
    assert [*find_cluster_problems(replace(healthy, etcd=replace(healthy.etcd, cluster=state)))]


def test_only_inventory_and_control_plane_nodes_must_be_ready() -> None:
    nodes = (
        NodeBootStatus("w1", "", False),
        NodeBootStatus("x", "", False),
        NodeBootStatus("y", "", False, control_plane=True),
    )
    problems = find_cluster_problems(replace(FakeRebootCluster().snapshot_cluster(), nodes=nodes))
    assert [*problems] == ["node w1 is not Ready", "node y is not Ready"]
    assert [*find_cluster_problems(replace(FakeRebootCluster().snapshot_cluster(), nodes="403"))] == [
        "cannot list nodes: 403"
    ]


def test_node_is_matched_by_boot_id_not_by_name() -> None:
    other = replace(FakeRebootCluster().snapshot_cluster(), nodes=(NodeBootStatus("w1", "of another machine", True),))
    assert "cannot be drained" in "".join(find_reboot_blockers(W1, replace(build_boot_state(W1), kubelet=False), other))
    plane = replace(other, nodes=(NodeBootStatus("n", "w1", True, control_plane=True),))
    assert "not in the inventory's control-plane group" in "".join(
        find_reboot_blockers(W1, build_boot_state(W1), plane)
    )


def test_healthy_learner_does_not_replace_a_dead_voter() -> None:
    listed = (*MEMBER_LIST, ListedMember("99", "n4", (), is_learner=True))
    facts = [make_member(name, members=listed) for name in ("n1", "n2")]
    facts.append(make_member("n4", members=listed, status=(make_status("n4", is_learner=True),)))
    cluster = replace(FakeRebootCluster().snapshot_cluster(), etcd=diagnose_cluster(facts, now_unix_s=NOW_UNIX_S))
    assert "(n3) is a voter and was not queried" in "".join(find_cluster_problems(cluster))
