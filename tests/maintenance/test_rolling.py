"""A rolling reboot takes one host at a time, and only if the cluster can spare it."""

from dataclasses import replace
from typing import Any

import pytest

from stressor.core.diagnosis import diagnose_cluster
from stressor.core.member import ClusterState, ListedMember
from stressor.core.reboots import Loader, Node, ills, obstacles
from stressor.engine.maintenance.course import Halted
from stressor.engine.maintenance.rolling import Rolling, survey
from stressor.errors import Refused
from tests.core.members import IDS, MEMBER_LIST, NOW_UNIX_S, make_member, make_status
from tests.maintenance.world import C1, HOSTS, W1, World, a_boot

TURN = ("drain", "set", "reboot", "uncordon")
ALL = [f"{step} {name}" for name in ("w1", "w2", "c1", "c2", "c3") for step in TURN]


def enable(rolling: Rolling) -> None:
    for host in survey(rolling.site, HOSTS, Loader.GRUB, on=True):
        rolling.switch(host, on=True)


def halted(world: World, why: str) -> str:
    """Expect the reboot to halt with `message`, and return the reported leftovers."""
    rolling = world.rolling()
    with pytest.raises(Halted, match=why):
        enable(rolling)
    left = "; ".join(told for own in rolling.left.values() for told in own)
    assert {host.name for host in HOSTS if f"uncordon {host.name}" in left} == world.cordoned
    return left


def test_workers_come_first_and_each_is_back_before_the_next_goes() -> None:
    world = World()
    enable(rolling := world.rolling())
    assert world.done == ALL
    assert all(boot.psi for boot in world.boots.values())
    assert not any(rolling.left.values())


def test_who_has_it_is_told_to_keep_it_and_not_rebooted() -> None:
    world = World()
    world.rolling().switch(W1, on=False)
    assert (world.done, world.told) == (["set w1"], {"w1": False})


def test_somebody_elses_cordon_stays_and_is_named() -> None:
    world = World(cordoned={"w1"})
    with pytest.raises(Refused, match="kubectl uncordon w1"):
        enable(world.rolling())
    (alone,) = survey(world, [W1], Loader.GRUB, on=True)
    (rolling := world.rolling()).switch(alone, on=True)
    assert world.cordoned == {"w1"}
    assert rolling.left["w1"] == ["it is cordoned: kubectl uncordon w1"]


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
def test_the_first_failure_ends_it(failing: str, why: str, steps: str, left: str) -> None:
    world = World(failing={f"{failing} w1"})
    assert left in halted(world, why)
    assert world.done == [f"{step} w1" for step in steps.split()]


def test_an_etcd_that_falls_ill_in_a_drain_keeps_its_member() -> None:
    world = World()
    world.after["drain c1"] = lambda: world.failing.add("etcd")
    halted(world, "etcd is not healthy")
    assert world.done[-3:] == ["drain c1", "set c1", "uncordon c1"]


def test_a_node_that_somebody_uncordons_is_not_rebooted() -> None:
    world = World()
    world.after["set w1"] = world.cordoned.clear
    halted(world, "may have pods again")


def test_no_reboot_by_a_look_from_before_a_sleep() -> None:
    world = World()
    world.after["begin reboot w1"] = lambda: world.wait(3600.0)
    halted(world, "is older than 120 s")
    assert "reboot w1" not in world.done


def test_nothing_without_the_lock() -> None:
    world = World()
    with pytest.raises(Halted, match="whose lock"):
        enable(world.rolling("whose lock?"))
    assert world.done == []


@pytest.mark.parametrize("last", ALL[:-1])
def test_i3_after_a_stop_nothing_is_begun_and_another_call_goes_on(last: str) -> None:
    world = World()
    world.after[last] = world.stop
    halted(world, "SIGINT")
    assert {step.split()[0] for step in world.done[ALL.index(last) + 1 :]} <= {"uncordon"}
    world.stopped, world.after, world.cordoned = False, {}, set()
    world.wait(60.0)
    enable(world.rolling())
    assert {boot.boot_id for boot in world.boots.values()} == {f"{h.name}+" for h in HOSTS}


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        ({"openshift": True}, "--for openshift"),
        ({"container": True}, "it is a container"),
        ({"loaders": frozenset({Loader.GRUBBY})}, "no grub: use --for grubby"),
        ({"root": False}, "not root"),
        ({"systemd": False}, "no systemd"),
        ({"has_psi": False}, "built without"),
        ({"psi": None}, "cannot tell whether"),
        ({"etcds": 1}, "whose quorum stressor cannot check"),
        ({"boot_id": "here"}, "stressor itself"),
        ({"boot_id": "w1"}, "boot ID does not match exactly one"),
    ],
)
def test_one_unfit_host_refuses_all(otherwise: dict[str, Any], why: str) -> None:
    world = World()
    world.boots["w2"] = replace(world.boots["w2"], **otherwise)
    with pytest.raises(Refused, match=f"w2: .*{why}"):
        enable(world.rolling())
    assert world.done == []


@pytest.mark.parametrize("voters", [None, 1, 2])
def test_no_member_of_an_etcd_that_needs_all(voters: int | None) -> None:
    well = World().cluster()
    listed = MEMBER_LIST[:voters] if voters else None
    facts = [replace(make_member(name, members=listed), host=f"c{name[1]}") for name in IDS][:voters]
    small = replace(well, etcd=diagnose_cluster(facts, now_unix_s=NOW_UNIX_S))
    assert C1.name == "c1"
    assert "may lose its quorum" in "".join(obstacles(C1, a_boot(C1), small))
    assert [*obstacles(W1, a_boot(W1), small)] == []


@pytest.mark.parametrize("state", sorted({*ClusterState} - {ClusterState.HEALTHY}))
def test_i4_only_a_healthy_etcd_spares_anybody(state: ClusterState) -> None:
    well = World().cluster()
    assert [*ills(replace(well, etcd=replace(well.etcd, cluster=state)))]


def test_whose_illness_counts() -> None:
    nodes = (Node("w1", "", False), Node("x", "", False), Node("y", "", False, control_plane=True))
    found = ills(replace(World().cluster(), nodes=nodes))
    assert [*found] == ["node w1 is not Ready", "node y is not Ready"]
    assert [*ills(replace(World().cluster(), nodes="403"))] == ["cannot list nodes: 403"]


def test_a_node_is_known_by_its_boot_and_not_by_its_name() -> None:
    other = replace(World().cluster(), nodes=(Node("w1", "of another machine", True),))
    assert "cannot be drained" in "".join(obstacles(W1, replace(a_boot(W1), kubelet=False), other))
    plane = replace(other, nodes=(Node("n", "w1", True, control_plane=True),))
    assert "not in the inventory's control-plane group" in "".join(obstacles(W1, a_boot(W1), plane))


def test_a_healthy_learner_is_no_stand_in_for_a_dead_voter() -> None:
    listed = (*MEMBER_LIST, ListedMember("99", "n4", (), is_learner=True))
    facts = [make_member(name, members=listed) for name in ("n1", "n2")]
    facts.append(make_member("n4", members=listed, status=(make_status("n4", is_learner=True),)))
    cluster = replace(World().cluster(), etcd=diagnose_cluster(facts, now_unix_s=NOW_UNIX_S))
    assert "(n3) is a voter and was not queried" in "".join(ills(cluster))
