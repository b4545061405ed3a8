"""The audit of each node setting, and the fix for each distribution."""

from dataclasses import replace

import pytest

from stressor.safety.etcd.model.readings import Distro
from stressor.safety.kubelet.audit import (
    UPSTREAM_EVICTION_HARD,
    KubeletConfig,
    KubeletConfigSource,
    NodeConfig,
    SettingFinding,
    SettingSeverity,
    audit_node_config,
)

GOOD, NOTE, MINOR = SettingSeverity.GOOD, SettingSeverity.NOTE, SettingSeverity.MINOR
SERIOUS, UNKNOWN = SettingSeverity.SERIOUS, SettingSeverity.UNKNOWN
WANTED = {"vm.overcommit_memory": 1, "vm.panic_on_oom": 0, "kernel.panic": 10, "kernel.panic_on_oops": 1}
GOOD_KUBELET = KubeletConfig(UPSTREAM_EVICTION_HARD, {"memory.available": "300Mi"}, system_reserved={"memory": "1Gi"})
NODE = NodeConfig(1, GOOD_KUBELET, KubeletConfigSource(Distro.KUBEADM), swap_kib=0, sysctls=WANTED)
RANCHER = {"imagefs.available": "5%", "nodefs.available": "5%"}


def audit_setting(setting: str, config: NodeConfig) -> list[SettingFinding]:
    return [finding for finding in audit_node_config(config) if finding.setting == setting]


def audit_eviction(
    hard: dict[str, str], origin: KubeletConfigSource | None = None, *, merges: bool = False
) -> SettingFinding:
    kubelet = replace(GOOD_KUBELET, eviction_hard=hard, merges_default_eviction=merges)
    return audit_setting("evictionHard", replace(NODE, kubelet=kubelet, origin=origin or NODE.origin))[0]


def test_well_configured_node_has_only_good_findings() -> None:
    assert {finding.severity for finding in audit_node_config(NODE)} == {GOOD}
    assert not any(finding.fix for finding in audit_node_config(NODE))


def test_rke2_default_without_memory_eviction_is_serious() -> None:
    """RKE2's defaults: only imagefs and nodefs at 5 %, and failSwapOn false without swap."""
    kubelet = KubeletConfig(RANCHER, fail_swap_on=False)
    drop_ins = "/var/lib/rancher/rke2/agent/etc/kubelet.conf.d"
    first, *rest = audit_node_config(replace(NODE, kubelet=kubelet, origin=KubeletConfigSource(Distro.RKE2, drop_ins)))
    assert (first.severity, first.setting) == (SERIOUS, "evictionHard")
    assert first.reason.startswith("no memory.available (the rke2 default)")
    assert first.fix == (
        f"{drop_ins}/50-eviction.conf: {{apiVersion: kubelet.config.k8s.io/v1beta1,"
        " kind: KubeletConfiguration, evictionHard: {memory.available: 100Mi,"
        " nodefs.inodesFree: 5%, imagefs.inodesFree: 5%}}; restart rke2-server or rke2-agent"
    )
    assert [finding.severity for finding in rest if finding.setting in ("swap", "vm.overcommit_memory")] == [NOTE, GOOD]


@pytest.mark.parametrize("none", ["0%", "100%"])
def test_disabled_threshold_counts_as_missing(none: str) -> None:
    assert audit_eviction({**UPSTREAM_EVICTION_HARD, "memory.available": none}).severity is SERIOUS


@pytest.mark.parametrize(
    ("threshold", "severity"), [("100Mi", GOOD), ("1Gi", GOOD), ("5%", GOOD), ("99Mi", MINOR), ("10000", MINOR)]
)
def test_memory_threshold_below_upstream_is_minor(threshold: str, severity: SettingSeverity) -> None:
    assert audit_eviction({**UPSTREAM_EVICTION_HARD, "memory.available": threshold}).severity is severity


def test_fix_covers_low_and_missing_thresholds() -> None:
    result = audit_eviction({"memory.available": "1Mi", "nodefs.available": "10%"})
    assert "memory.available: 100Mi" in result.fix
    assert "imagefs.inodesFree: 5%" in result.fix


def test_missing_inode_threshold_is_minor() -> None:
    hard = {name: at for name, at in UPSTREAM_EVICTION_HARD.items() if name != "nodefs.inodesFree"}
    disk, memory = audit_setting("evictionHard", replace(NODE, kubelet=replace(GOOD_KUBELET, eviction_hard=hard)))
    assert (memory.severity, disk.severity) == (GOOD, MINOR)
    assert disk.reason == "no nodefs.inodesFree: no pods are evicted when a disk runs out of inodes"


def test_ineffective_merge_setting_is_mentioned() -> None:
    assert "mergeDefaultEvictionSettings" in audit_eviction(RANCHER, merges=True).reason
    assert "mergeDefaultEvictionSettings" not in audit_eviction(RANCHER).reason


def test_only_exact_defaults_are_attributed_to_distribution() -> None:
    assert "default" not in audit_eviction({"nodefs.available": "5%"}, KubeletConfigSource(Distro.RKE2)).reason
    assert "default" not in audit_eviction(RANCHER, KubeletConfigSource(Distro.KUBEADM)).reason


FLAGGED = frozenset({"eviction-hard"})


@pytest.mark.parametrize(
    ("origin", "fix_prefix"),
    [
        (
            KubeletConfigSource(Distro.KUBEADM),
            "run `kubectl edit -n kube-system configmap kubelet-config` and set evic",
        ),
        (KubeletConfigSource(Distro.KUBEADM, flags=FLAGGED), 'add to the kubelet command line: "--eviction-hard='),
        (KubeletConfigSource(Distro.RKE2), '/etc/rancher/rke2/config.yaml, to kubelet-arg: "eviction-hard='),
        (KubeletConfigSource(Distro.K3S, "/d", FLAGGED), '/etc/rancher/k3s/config.yaml, to kubelet-arg: "evict'),
        (KubeletConfigSource(Distro.K3S, "/d/"), "/d/50-eviction.conf: {apiVersion"),
        (KubeletConfigSource(Distro.OPENSHIFT), "a KubeletConfig with spec: {kubeletConfig: {evictionHard"),
        (KubeletConfigSource(Distro.TALOS), "machine config: {machine: {kubelet: {extraConfig: {evictionHard"),
        (KubeletConfigSource(is_managed=True), "in the node pool's kubelet configuration or launch template: evic"),
        (KubeletConfigSource(), "in the kubelet's --config file: evictionHard"),
    ],
)
def test_fix_location_depends_on_distribution(origin: KubeletConfigSource, fix_prefix: str) -> None:
    """A flag overrides every file, so where there is one, the fix is a flag."""
    result = audit_eviction(RANCHER, origin)
    assert result.fix.startswith(fix_prefix)
    assert "memory.available" in result.fix


def test_fix_that_replaces_the_map_lists_all_thresholds() -> None:
    for origin in (KubeletConfigSource(Distro.KUBEADM), KubeletConfigSource(Distro.RKE2), KubeletConfigSource()):
        assert "nodefs.available" in audit_eviction(RANCHER, origin).fix
    assert "nodefs.available" not in audit_eviction(RANCHER, KubeletConfigSource(Distro.RKE2, "/d")).fix


@pytest.mark.parametrize(
    ("swap_kib", "kubelet", "severity"),
    [
        (0, GOOD_KUBELET, GOOD),
        (0, replace(GOOD_KUBELET, fail_swap_on=False), NOTE),
        (8, GOOD_KUBELET, SERIOUS),
        (8, replace(GOOD_KUBELET, fail_swap_on=False), MINOR),
        (8, replace(GOOD_KUBELET, fail_swap_on=False, swap_behavior="LimitedSwap"), NOTE),
        (8, None, MINOR),
        (0, None, GOOD),
        (None, GOOD_KUBELET, UNKNOWN),
    ],
)
def test_swap_severity_depends_on_kubelet_settings(
    swap_kib: int | None, kubelet: KubeletConfig | None, severity: SettingSeverity
) -> None:
    (result,) = audit_setting("swap", replace(NODE, swap_kib=swap_kib, kubelet=kubelet))
    assert result.severity is severity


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
def test_sysctl_severity_depends_on_value(name: str, value: int, severity: SettingSeverity) -> None:
    (result,) = audit_setting(name, replace(NODE, sysctls={**WANTED, name: value}))
    assert result.severity is severity
    assert bool(result.fix) is (severity in (MINOR, SERIOUS))
    assert f"{name} = {WANTED[name]}" in result.fix or not result.fix


@pytest.mark.parametrize(
    ("kubelet", "severity"),
    [
        (replace(GOOD_KUBELET, system_reserved={"cpu": "1"}), MINOR),
        (replace(GOOD_KUBELET, system_reserved={"memory": "0"}), MINOR),
        (replace(GOOD_KUBELET, system_reserved={}, kube_reserved={"memory": "500M"}), GOOD),
    ],
)
def test_missing_memory_reservation_is_minor(kubelet: KubeletConfig, severity: SettingSeverity) -> None:
    (result,) = audit_setting("reserved", replace(NODE, kubelet=kubelet))
    assert result.severity is severity


def test_fix_keeps_existing_reservations() -> None:
    kubelet = replace(GOOD_KUBELET, system_reserved={"cpu": "1"})
    (result,) = audit_setting("reserved", replace(NODE, kubelet=kubelet))
    assert "systemReserved: {cpu: 1, memory: 1Gi}" in result.fix


def test_i4_unknown_settings_are_reported_beside_known_ones() -> None:
    findings = audit_node_config(NodeConfig(1, None, sysctls={"kernel.panic": 10}, problem="cut off"))
    unknown = {finding.setting for finding in findings if finding.severity is UNKNOWN}
    assert unknown == {"kubelet", "swap", *WANTED} - {"kernel.panic"}
    assert [finding.setting for finding in findings if finding.severity is GOOD] == ["kernel.panic"]
    assert "cut off" in {finding.reason for finding in findings}
    assert all(finding.fix for finding in findings if finding.severity is UNKNOWN)
