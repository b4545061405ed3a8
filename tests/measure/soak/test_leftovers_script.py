"""The real host scripts of a soak, on a folder that imitates a node."""

import uuid
from types import SimpleNamespace

import pytest

from stressor.access.ssh.base import Completed
from stressor.base.common.framing import build_script_argv, parse_facts
from stressor.measure.soak.events_hosts import HostPoller
from stressor.measure.soak.node_state import NodeRecorder
from stressor.measure.workloads.base.leftovers import LEFTOVERS_SCRIPT, LeftoverKind, parse_leftovers
from tests.measure.soak.test_events import HOSTS
from tests.support.crowded_host import SHELLS
from tests.support.host_tree import HostTree

SHIMS, CGROUPS, MOUNTS = LeftoverKind
POD_CGROUPS = {
    "cgroupfs": "/kubepods/burstable/pod{uid}",
    "systemd": "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{unit}.slice",
    "systemd, best effort": "/kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod{unit}.slice",
    "systemd, guaranteed": "/kubepods.slice/kubepods-pod{unit}.slice",
    "systemd, moved root": "/k.slice/k-kubepods.slice/k-kubepods-burstable.slice/k-kubepods-burstable-pod{unit}.slice",
}


def get_uid(number):
    return str(uuid.UUID(int=number + 2**127))


def get_cgroup(number, layout="systemd"):
    return POD_CGROUPS[layout].format(uid=get_uid(number), unit=get_uid(number).replace("-", "_"))


def add_pod(node, number, layout="systemd", *, is_running=True):
    """Add everything that containerd makes for a pod."""
    sandbox, cgroup = f"{number:064x}", get_cgroup(number, layout)
    node.add_process(100 + number, ["/usr/bin/containerd-shim-runc-v2", "-id", sandbox])
    node.add_cgroup(cgroup)
    node.add_mount(f"/run/containerd/io.containerd.runtime.v2.task/k8s.io/{sandbox}/rootfs")
    node.add_mount(f"/run/netns/cni-{number}", netns=number)
    if is_running:
        node.add_process(200 + number, ["/pause"], f"{cgroup}/cri-containerd-{sandbox}.scope", netns=number)


def add_volume(node, number, pid=1):
    node.add_mount(f"/var/lib/kubelet/pods/{get_uid(number)}/volumes/kubernetes.io~projected/token", pid=pid)


def find_leftovers(node, *ended):
    facts = parse_facts("soak", node.run(build_script_argv("soak", LEFTOVERS_SCRIPT)))
    return parse_leftovers(facts, set(map(get_uid, ended)))


@pytest.fixture(params=SHELLS)
def node(request, tmp_path):
    node = HostTree(tmp_path, request.param)
    add_pod(node, 1)
    return node


@pytest.mark.parametrize("hierarchies", [("",), ("cpu,cpuacct", "systemd")], ids=["v2", "v1"])
@pytest.mark.parametrize("layout", POD_CGROUPS)
def test_only_what_belongs_to_no_running_pod_is_left_over(tmp_path, layout, hierarchies):
    node = HostTree(tmp_path, hierarchies=hierarchies)
    add_pod(node, 1, layout)
    assert find_leftovers(node) == set()
    add_pod(node, 2, layout, is_running=False)
    assert find_leftovers(node, 2) == {
        (SHIMS, "pid 102"),
        (CGROUPS, get_cgroup(2, layout).rpartition("/")[2]),
        (MOUNTS, f"/run/containerd/io.containerd.runtime.v2.task/k8s.io/{2:064x}/rootfs"),
        (MOUNTS, "the network namespace /run/netns/cni-2"),
    }


def test_pause_process_is_left_over_only_if_its_pod_has_ended(node):
    assert find_leftovers(node) == set()
    assert {kind for kind, _ in find_leftovers(node, 1)} == set(LeftoverKind)


@pytest.mark.parametrize("is_in_pod", [False, True], ids=["system.slice", "OpenShift"])
def test_conmon_without_a_container_is_left_over(node, is_in_pod):
    for number in (2, 3):
        parent = get_cgroup(number) if is_in_pod else "/system.slice"
        node.add_process(
            number, ["/usr/bin/conmon", "-c", f"{number:064x}"], f"{parent}/crio-conmon-{number:064x}.scope"
        )
    node.add_process(20, ["/shop"], f"{get_cgroup(2)}/crio-{2:064x}.scope/container")
    assert find_leftovers(node) == {(SHIMS, "pid 3")}


def test_another_teams_pod_that_waits_on_crio_is_no_leftover_and_hides_none(node):
    node.add_cgroup(get_cgroup(2))
    add_volume(node, 2)
    node.add_mount("/run/netns/waiting", netns=2)
    assert find_leftovers(node) == set()
    assert sorted(kind for kind, _ in find_leftovers(node, 2)) == [MOUNTS, MOUNTS, CGROUPS]
    node.add_mount("/run/netns/leaked", netns=3)
    node.add_mount("/var/run/netns/leaked", netns=3)
    assert [kind for kind, _ in find_leftovers(node)] == [MOUNTS]


def test_mounts_in_the_kubelets_own_mount_namespace_are_found(node):
    node.add_process(10, ["/usr/bin/kubelet"])
    add_volume(node, 2, pid=10)
    node.add_mount("/run/netns/leaked", netns=2, pid=10)
    assert [kind for kind, _ in find_leftovers(node, 2)] == [MOUNTS, MOUNTS]


def test_i4_host_that_shows_no_pod_has_no_count(tmp_path):
    node = HostTree(tmp_path)
    add_pod(node, 1, is_running=False)
    assert find_leftovers(node) is None


def test_i4_host_that_shows_no_namespace_of_a_process_has_no_count(node):
    for link in list(node.root.glob("proc/*/ns")):
        (link / "net").unlink()
    assert find_leftovers(node) is None


def test_poll_reads_the_controllers_on_the_control_plane_and_the_kubelet_on_loaded_nodes(node):
    node.add_process(10, ["/usr/bin/kubelet"], mib=1)
    node.add_process(11, ["/usr/bin/kube-controllers"], mib=2)
    node.add_process(12, ["kube-controller-manager", "--leader-elect"], mib=3)
    node.add_process(13, ["kube-scheduler"], mib=4)

    def run(argv, deadline_s):
        return Completed(0, node.run(argv).encode(), b"", 0.1)

    facts = []
    recorder = NodeRecorder(
        frozenset({"n1"}), control_plane=frozenset({"cp"}), record=lambda _, fact: facts.append(fact)
    )
    remote, clock = SimpleNamespace(run=run, close=lambda: None), SimpleNamespace(now_s=lambda: 30.0)
    poller = HostPoller([HOSTS["n1"], HOSTS["cp"]], lambda _: remote, clock, 25.0, recorder)
    assert poller.poll(lambda: False).pending == ()
    assert facts == [
        {"kubelet": {"n1": 2**20}, "controller_manager": {"cp": 3 * 2**20}, "scheduler": {"cp": 4 * 2**20}}
    ]
