"""The audit of each node setting, and the fix for each distribution."""

from dataclasses import replace

import pytest

from stressor.core.member import Distro
from stressor.core.node_config import UPSTREAM, Finding, Kubelet, NodeConfig, Severity, judge
from stressor.core.node_fixes import Origin

GOOD, NOTE, MINOR = Severity.GOOD, Severity.NOTE, Severity.MINOR
SERIOUS, UNKNOWN = Severity.SERIOUS, Severity.UNKNOWN
WANTED = {
    "vm.overcommit_memory": 1,
    "vm.panic_on_oom": 0,
    "kernel.panic": 10,
    "kernel.panic_on_oops": 1,
}
SOUND = Kubelet(UPSTREAM, {"memory.available": "300Mi"}, system_reserved={"memory": "1Gi"})
NODE = NodeConfig(1, SOUND, Origin(Distro.KUBEADM), swap_kib=0, sysctls=WANTED)
RANCHER = {"imagefs.available": "5%", "nodefs.available": "5%"}


def of(setting: str, config: NodeConfig) -> list[Finding]:
    return [one for one in judge(config) if one.setting == setting]


def evicting(hard: dict[str, str], origin: Origin | None = None, *, merges: bool = False) -> Finding:
    kubelet = replace(SOUND, eviction_hard=hard, merges=merges)
    return of("evictionHard", replace(NODE, kubelet=kubelet, origin=origin or NODE.origin))[0]


def test_a_sound_node_has_nothing_against_it() -> None:
    assert {one.severity for one in judge(NODE)} == {GOOD}
    assert not any(one.fix for one in judge(NODE))


def test_field_report_003_no_eviction_for_memory_is_found_and_named() -> None:
    """RKE2's defaults: only imagefs and nodefs at 5 %, and failSwapOn false without swap."""
    kubelet = Kubelet(RANCHER, fail_swap_on=False)
    drop_ins = "/var/lib/rancher/rke2/agent/etc/kubelet.conf.d"
    first, *rest = judge(replace(NODE, kubelet=kubelet, origin=Origin(Distro.RKE2, drop_ins)))
    assert (first.severity, first.setting) == (SERIOUS, "evictionHard")
    assert first.reason.startswith("no memory.available (the rke2 default)")
    assert first.fix == (
        f"{drop_ins}/50-eviction.conf: {{apiVersion: kubelet.config.k8s.io/v1beta1,"
        " kind: KubeletConfiguration, evictionHard: {memory.available: 100Mi,"
        " nodefs.inodesFree: 5%, imagefs.inodesFree: 5%}}; restart rke2-server or rke2-agent"
    )
    assert [one.severity for one in rest if one.setting in ("swap", "vm.overcommit_memory")] == [
        NOTE,
        GOOD,
    ]


@pytest.mark.parametrize("none", ["0%", "100%"])
def test_a_threshold_that_the_kubelet_ignores_is_none(none: str) -> None:
    assert evicting({**UPSTREAM, "memory.available": none}).severity is SERIOUS


@pytest.mark.parametrize(
    ("threshold", "severity"),
    [("100Mi", GOOD), ("1Gi", GOOD), ("5%", GOOD), ("99Mi", MINOR), ("10000", MINOR)],
)
def test_evictions_that_come_too_late(threshold: str, severity: Severity) -> None:
    assert evicting({**UPSTREAM, "memory.available": threshold}).severity is severity


def test_a_low_threshold_is_put_right_together_with_what_is_missing() -> None:
    found = evicting({"memory.available": "1Mi", "nodefs.available": "10%"})
    assert "memory.available: 100Mi" in found.fix
    assert "imagefs.inodesFree: 5%" in found.fix


def test_a_disk_without_inodes_needs_a_threshold_too() -> None:
    hard = {name: at for name, at in UPSTREAM.items() if name != "nodefs.inodesFree"}
    found = evicting(hard)
    assert (found.severity, "nodefs.inodesFree" in found.reason) == (MINOR, True)


def test_merging_that_has_no_effect_is_said() -> None:
    assert "mergeDefaultEvictionSettings" in evicting(RANCHER, merges=True).reason
    assert "mergeDefaultEvictionSettings" not in evicting(RANCHER).reason


def test_only_its_own_defaults_are_laid_to_a_distribution() -> None:
    assert "default" not in evicting({"nodefs.available": "5%"}, Origin(Distro.RKE2)).reason
    assert "default" not in evicting(RANCHER, Origin(Distro.KUBEADM)).reason


FLAGGED = frozenset({"eviction-hard"})


@pytest.mark.parametrize(
    ("origin", "fix_prefix"),
    [
        (
            Origin(Distro.KUBEADM),
            "kubectl edit -n kube-system configmap kubelet-config: evictionHard",
        ),
        (Origin(Distro.KUBEADM, flags=FLAGGED), 'add to the kubelet command line: "--eviction-hard='),
        (Origin(Distro.RKE2), '/etc/rancher/rke2/config.yaml, to kubelet-arg: "eviction-hard='),
        (Origin(Distro.K3S, "/d", FLAGGED), '/etc/rancher/k3s/config.yaml, to kubelet-arg: "evict'),
        (Origin(Distro.K3S, "/d/"), "/d/50-eviction.conf: {apiVersion"),
        (Origin(Distro.OPENSHIFT), "a KubeletConfig with spec: {kubeletConfig: {evictionHard"),
        (Origin(Distro.TALOS), "machine config: {machine: {kubelet: {extraConfig: {evictionHard"),
        (Origin(), "in the kubelet's --config file: evictionHard"),
    ],
)
def test_each_distribution_has_its_own_place(origin: Origin, place: str) -> None:
    """A flag overrides every file, so where there is one, the fix is a flag."""
    found = evicting(RANCHER, origin)
    assert found.fix.startswith(place)
    assert "memory.available" in found.fix


def test_what_replaces_everything_names_everything() -> None:
    for origin in (Origin(Distro.KUBEADM), Origin(Distro.RKE2), Origin()):
        assert "nodefs.available" in evicting(RANCHER, origin).fix
    assert "nodefs.available" not in evicting(RANCHER, Origin(Distro.RKE2, "/d")).fix


@pytest.mark.parametrize(
    ("swap_kib", "kubelet", "severity"),
    [
        (0, SOUND, GOOD),
        (0, replace(SOUND, fail_swap_on=False), NOTE),
        (8, SOUND, SERIOUS),
        (8, replace(SOUND, fail_swap_on=False), MINOR),
        (8, replace(SOUND, fail_swap_on=False, swap_behavior="LimitedSwap"), NOTE),
        (8, None, MINOR),
        (0, None, GOOD),
        (None, SOUND, UNKNOWN),
    ],
)
def test_swap_with_and_without_its_setting(swap_kib: int | None, kubelet: Kubelet | None, severity: Severity) -> None:
    (found,) = of("swap", replace(NODE, swap_kib=swap_kib, kubelet=kubelet))
    assert found.severity is severity


@pytest.mark.parametrize(
    ("name", "value", "severity"),
    [
        ("vm.overcommit_memory", 1, GOOD),
        ("vm.overcommit_memory", 0, MINOR),
        ("vm.overcommit_memory", 2, SERIOUS),
        ("vm.panic_on_oom", 1, SERIOUS),
        ("kernel.panic", 0, MINOR),
        ("kernel.panic", 30, NOTE),
        ("kernel.panic", -1, NOTE),
        ("kernel.panic_on_oops", 0, MINOR),
    ],
)
def test_kernel_settings_against_what_the_kubelet_wants(name: str, value: int, severity: Severity) -> None:
    (found,) = of(name, replace(NODE, sysctls={**WANTED, name: value}))
    assert found.severity is severity
    assert bool(found.fix) is (severity in (MINOR, SERIOUS))
    assert f"{name} = {WANTED[name]}" in found.fix or not found.fix


@pytest.mark.parametrize(
    ("kubelet", "severity"),
    [
        (replace(SOUND, system_reserved={"cpu": "1"}), MINOR),
        (replace(SOUND, system_reserved={"memory": "0"}), MINOR),
        (replace(SOUND, system_reserved={}, kube_reserved={"memory": "500M"}), GOOD),
    ],
)
def test_memory_that_is_kept_back(kubelet: Kubelet, severity: Severity) -> None:
    (found,) = of("reserved", replace(NODE, kubelet=kubelet))
    assert found.severity is severity


def test_a_reserve_that_is_there_stays_in_the_fix() -> None:
    kubelet = replace(SOUND, system_reserved={"cpu": "1"})
    (found,) = of("reserved", replace(NODE, kubelet=kubelet))
    assert "systemReserved: {cpu: 1, memory: 1Gi}" in found.fix


def test_i4_what_is_not_known_is_said_and_the_rest_is_kept() -> None:
    found = judge(NodeConfig(1, None, sysctls={"kernel.panic": 10}, problem="cut off"))
    unknown = {one.setting for one in found if one.severity is UNKNOWN}
    assert unknown == {"kubelet", "swap", *WANTED} - {"kernel.panic"}
    assert [one.setting for one in found if one.severity is GOOD] == ["kernel.panic"]
    assert "cut off" in {one.reason for one in found}
    assert all(one.fix for one in found if one.severity is UNKNOWN)
