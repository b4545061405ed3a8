"""Audit how a node is configured for running out of memory: eviction, reservations, swap and sysctls.

Settings come from the node's files or from the kubelet's /configz. Sources: kubelet 1.34 (cmd/kubelet/app/server.go,
pkg/kubelet/eviction, pkg/kubelet/cm) and k3s, whose agent also starts RKE2's kubelet (pkg/daemons/agent).
docs/running.md lists the serious findings.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from fnmatch import fnmatchcase

from stressor.access.kube.images import parse_reference
from stressor.base.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.base.common.units import parse_quantity
from stressor.safety.etcd.model.readings import Distro

# One-line fixes for each distribution, from the kubeadm, k3s, OpenShift and Talos documentation.
#
# Flags override drop-ins, which override the --config file. A drop-in is merged key by key; a flag or the file replaces
# all thresholds or reservations at once.

_KUBELET_CONFIG_HEADER = "apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration"
_FLAG_BY_SETTING = {"evictionHard": ("eviction-hard", "<"), "systemReserved": ("system-reserved", "=")}
_DROP_IN_BY_SETTING = {"evictionHard": "50-eviction.conf", "systemReserved": "50-reserved.conf"}
"""One file per setting, so that no fix overwrites another."""


@dataclass(frozen=True, slots=True)
class KubeletConfigSource:
    """Where a kubelet reads its settings: its drop-in directory, if any, and its flags without dashes.

    `is_managed`: a provider runs the control plane.
    """

    distro: Distro | None = None
    drop_in_dir: str = ""
    flags: frozenset[str] = frozenset()
    is_managed: bool = False


def format_kubelet_fix(
    origin: KubeletConfigSource, setting: str, missing: Mapping[str, str], complete: Mapping[str, str]
) -> str:
    """Return the change that adds `missing` to a setting, so that it becomes `complete`."""
    name, separator = _FLAG_BY_SETTING[setting]
    # The kubelet accepts spaces after the commas, and they let a terminal wrap the line.
    flag = f"{name}={', '.join(f'{key}{separator}{value}' for key, value in complete.items())}"
    merged, replaced = f"{setting}: {_format_yaml_map(missing)}", f"{setting}: {_format_yaml_map(complete)}"
    match origin.distro:
        case Distro.RKE2 | Distro.K3S:
            server = "rke2-server" if origin.distro is Distro.RKE2 else "k3s"
            unit = f"restart {server} or {origin.distro}-agent"
            if origin.drop_in_dir and name not in origin.flags:
                file = f"{origin.drop_in_dir.rstrip('/')}/{_DROP_IN_BY_SETTING[setting]}"
                return f"{file}: {{{_KUBELET_CONFIG_HEADER}, {merged}}}; {unit}"
            return f'/etc/rancher/{origin.distro}/config.yaml, to kubelet-arg: "{flag}"; {unit}'
        case Distro.OPENSHIFT:
            selector = "the machineConfigPoolSelector of the node's pool"
            return f"a KubeletConfig with spec: {{kubeletConfig: {{{replaced}}}}} and {selector}"
        case Distro.TALOS:
            return f"machine config: {{machine: {{kubelet: {{extraConfig: {{{replaced}}}}}}}}}"
        case Distro.KUBEADM if name not in origin.flags:
            edit = "run `kubectl edit -n kube-system configmap kubelet-config`"
            update = "on each node, run `kubeadm upgrade node phase kubelet-config`"
            return f"{edit} and set {replaced} in data.kubelet; {update} and `systemctl restart kubelet`"
        case None if origin.is_managed:
            # A change on the node itself is lost when the provider replaces it.
            return f"in the node pool's kubelet configuration or launch template: {replaced}; replace its nodes"
        case _ if name in origin.flags:
            return f'add to the kubelet command line: "--{flag}"; restart kubelet'
        case _:
            return f"in the kubelet's --config file: {replaced}; restart kubelet"


def format_sysctl_fix(name: str, value: int) -> str:
    """Return the change that sets a sysctl now and after a reboot."""
    return f"/etc/sysctl.d/90-kubelet.conf: {name} = {value}; run `sysctl --system`"


def _format_yaml_map(values: Mapping[str, str]) -> str:
    return "{" + ", ".join(f"{key}: {value}" for key, value in values.items()) + "}"


# The audit.

UPSTREAM_EVICTION_HARD: Mapping[str, str] = frozendict(
    {
        "memory.available": "100Mi",
        "nodefs.available": "10%",
        "nodefs.inodesFree": "5%",
        "imagefs.available": "15%",
        "imagefs.inodesFree": "5%",
    }
)
"""The kubelet's default evictionHard on Linux (eviction.DefaultEvictionHard). Setting one drops the others."""
_RANCHER_EVICTION_HARD = frozendict({"imagefs.available": "5%", "nodefs.available": "5%"})
DISTRO_EVICTION_HARD: Mapping[Distro, Mapping[str, str]] = frozendict(
    {Distro.RKE2: _RANCHER_EVICTION_HARD, Distro.K3S: _RANCHER_EVICTION_HARD}
)
DISABLED_THRESHOLDS = frozenset({"0%", "100%"})
"""Values that disable a threshold."""
MEMORY_SIGNAL = "memory.available"
SUGGESTED_RESERVATION = "1Gi"
"""OpenShift's default systemReserved: a starting point until usage is measured."""
FAILS_AT_RESTART = "kubelet-fails-at-restart"


class SettingSeverity(StrEnum):
    """Most severe first. SERIOUS: running out of memory causes an outage. NOTE: unusual but harmless, or deliberate."""

    SERIOUS = "serious"
    UNKNOWN = "unknown"
    MINOR = "minor"
    NOTE = "note"
    GOOD = "good"


@dataclass(frozen=True, slots=True)
class SettingFinding:
    """The evaluation of one setting. `fix` says how to correct or inspect it on this distribution, if needed.

    `is_memory_threshold`: it evaluates the hard eviction threshold for memory. `problem_code` names one of several
    problems that the setting can have.
    """

    severity: SettingSeverity
    setting: str
    reason: str
    fix: str = ""
    is_memory_threshold: bool = False
    problem_code: str = ""

    @property
    def is_fine(self) -> bool:
        return self.severity in (SettingSeverity.GOOD, SettingSeverity.NOTE)

    @property
    def code(self) -> str:
        """The stable name of the problem, such as eviction-hard-unsafe. Empty if there is none."""
        slug = "".join(f"-{char.lower()}" if char.isupper() else char for char in self.setting)
        slug = slug.replace(".", "-").replace("_", "-")
        code = f"{slug}-unknown" if self.severity is SettingSeverity.UNKNOWN else f"{slug}-unsafe"
        return "" if self.is_fine else self.problem_code or code


@dataclass(frozen=True, slots=True)
class KubeletConfig:
    """A kubelet's thresholds by signal and reservations by resource, as written in its configuration."""

    eviction_hard: Mapping[str, str]
    eviction_soft: Mapping[str, str] = field(default_factory=dict)
    kube_reserved: Mapping[str, str] = field(default_factory=dict)
    system_reserved: Mapping[str, str] = field(default_factory=dict)
    fail_swap_on: bool = True
    swap_behavior: str = ""
    merges_default_eviction: bool = False
    image_verification: str = ""
    """imagePullCredentialsVerificationPolicy."""
    unverified_images: tuple[str, ...] = ()
    """preloadedImagesVerificationAllowlist."""
    memory_throttling_factor: float | None = None
    """None if it is not set, or the MemoryQoS feature is turned off."""
    protects_kernel_defaults: bool = False


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """The settings of a node. None means unknown; `problem` says why `kubelet` is. Unreadable sysctls are absent."""

    kubelet_count: int | None
    kubelet: KubeletConfig | None = None
    origin: KubeletConfigSource = field(default_factory=KubeletConfigSource)
    swap_kib: int | None = None
    sysctls: Mapping[str, int] = field(default_factory=dict)
    problem: str = ""


def audit_node_config(config: NodeConfig) -> tuple[SettingFinding, ...]:
    """Evaluate every setting, most severe first."""
    order = list(SettingSeverity)
    findings = (*_audit_kubelet(config), *_audit_swap(config), *_audit_sysctls(config), *_audit_protection(config))
    return tuple(sorted(findings, key=lambda finding: order.index(finding.severity)))


def _audit_kubelet(config: NodeConfig) -> Iterator[SettingFinding]:
    kubelet = config.kubelet
    if kubelet is None:
        fix = "`kubectl get --raw /api/v1/nodes/NODE/proxy/configz`"
        reason = config.problem or "the kubelet's configuration"
        yield SettingFinding(SettingSeverity.UNKNOWN, "kubelet", reason, fix)
        return
    hard = {
        signal: threshold for signal, threshold in kubelet.eviction_hard.items() if threshold not in DISABLED_THRESHOLDS
    }
    wanted = {signal: threshold for signal, threshold in UPSTREAM_EVICTION_HARD.items() if signal not in hard}
    if MEMORY_SIGNAL in hard and _is_threshold_low(hard[MEMORY_SIGNAL]):
        wanted[MEMORY_SIGNAL] = UPSTREAM_EVICTION_HARD[MEMORY_SIGNAL]
    # Memory and disk get the same fix, so that following one does not undo the other.
    fix = format_kubelet_fix(config.origin, "evictionHard", wanted, {**hard, **wanted})
    yield _audit_memory_threshold(config, kubelet, hard, fix)
    yield _audit_disk_thresholds(hard, fix)
    if MEMORY_SIGNAL not in kubelet.eviction_soft:
        reason = "no soft threshold for memory: pods are evicted without a grace period"
        yield SettingFinding(SettingSeverity.NOTE, "evictionSoft", reason)
    yield _audit_reservations(config, kubelet)


def _audit_memory_threshold(
    config: NodeConfig, kubelet: KubeletConfig, hard: Mapping[str, str], fix: str
) -> SettingFinding:
    """Check that the kubelet evicts pods before the OOM killer runs."""
    if MEMORY_SIGNAL not in hard:
        reason = _explain_missing_threshold(config, kubelet, hard)
        return SettingFinding(SettingSeverity.SERIOUS, "evictionHard", reason, fix, is_memory_threshold=True)
    threshold = f"{MEMORY_SIGNAL} {hard[MEMORY_SIGNAL]}"
    if _is_threshold_low(hard[MEMORY_SIGNAL]):
        reason = f"{threshold} is below the upstream default of {UPSTREAM_EVICTION_HARD[MEMORY_SIGNAL]}"
        return SettingFinding(SettingSeverity.MINOR, "evictionHard", reason, fix, is_memory_threshold=True)
    return SettingFinding(SettingSeverity.GOOD, "evictionHard", f"evicts below {threshold}", is_memory_threshold=True)


def _explain_missing_threshold(config: NodeConfig, kubelet: KubeletConfig, hard: Mapping[str, str]) -> str:
    distro = config.origin.distro
    is_default = distro is not None and hard == DISTRO_EVICTION_HARD.get(distro)
    detail = f" (the {distro} default)" if is_default else ""
    if kubelet.merges_default_eviction:
        detail = f"{detail}; mergeDefaultEvictionSettings applies only in the --config file"
    return f"no {MEMORY_SIGNAL}{detail}: the OOM killer runs before the kubelet evicts any pod"


def _is_threshold_low(threshold: str) -> bool:
    """Compare with the upstream default. A percentage counts as a deliberate choice."""
    size, minimum = parse_quantity(threshold), parse_quantity(UPSTREAM_EVICTION_HARD[MEMORY_SIGNAL])
    return size is not None and minimum is not None and size < minimum


def _audit_disk_thresholds(hard: Mapping[str, str], fix: str) -> SettingFinding:
    """Check that the kubelet evicts pods before its file system is full. That also holds the images by default."""
    upstream = {signal: threshold for signal, threshold in UPSTREAM_EVICTION_HARD.items() if signal != MEMORY_SIGNAL}
    missing = [signal for signal in upstream if signal not in hard]
    if "nodefs.available" in missing or "nodefs.inodesFree" in missing:
        event, code = "runs out of inodes", "eviction-inodes-missing"
        if "nodefs.available" in missing:
            event, code = "fills up", "eviction-disk-missing"
        reason = f"no {', '.join(missing)}: no pods are evicted when a disk {event}"
        return SettingFinding(SettingSeverity.MINOR, "evictionHard", reason, fix, problem_code=code)
    thresholds, severity = [], SettingSeverity.GOOD
    for signal, default in upstream.items():
        if hard.get(signal) == default:
            thresholds.append(f"{signal} {default}")
        elif signal in hard:
            thresholds.append(f"{signal} {hard[signal]} (upstream {default})")
            severity = SettingSeverity.NOTE
    reason = f"evicts below {', '.join(thresholds)}"
    if missing:
        reason += f"; no {', '.join(missing)}, which only a separate file system for images needs"
        severity = SettingSeverity.NOTE
    return SettingFinding(severity, "evictionHard", reason)


def _audit_reservations(config: NodeConfig, kubelet: KubeletConfig) -> SettingFinding:
    """Check for reserved memory. Without it, pods together may use all memory."""
    parts = {"kubeReserved": kubelet.kube_reserved, "systemReserved": kubelet.system_reserved}
    reserved = [f"{n} {part['memory']}" for n, part in parts.items() if parse_quantity(part.get("memory"))]
    if reserved:
        return SettingFinding(SettingSeverity.GOOD, "reserved", f"memory is reserved: {', '.join(reserved)}")
    wanted = {"memory": SUGGESTED_RESERVATION}
    fix = format_kubelet_fix(config.origin, "systemReserved", wanted, {**kubelet.system_reserved, **wanted})
    reason = "no memory is reserved: pods can starve the kubelet and system services"
    return SettingFinding(SettingSeverity.MINOR, "reserved", reason, fix)


def _audit_swap(config: NodeConfig) -> Iterator[SettingFinding]:
    kubelet, fix = config.kubelet, "run `swapoff -a`, and remove the entry from /etc/fstab"
    fail_swap_on = None if kubelet is None else kubelet.fail_swap_on
    if config.swap_kib is None:
        yield SettingFinding(SettingSeverity.UNKNOWN, "swap", "whether swap is enabled", "cat /proc/swaps")
    elif config.swap_kib == 0:
        if fail_swap_on is False:
            reason = "failSwapOn is false, which has no effect because swap is off"
            yield SettingFinding(SettingSeverity.NOTE, "swap", reason)
        else:
            yield SettingFinding(SettingSeverity.GOOD, "swap", "swap is off")
    elif fail_swap_on:
        reason = "swap is on and failSwapOn is true: the kubelet will fail at its next restart"
        yield SettingFinding(SettingSeverity.SERIOUS, "swap", reason, fix, problem_code=FAILS_AT_RESTART)
    elif kubelet is not None and kubelet.swap_behavior == "LimitedSwap":
        yield SettingFinding(SettingSeverity.NOTE, "swap", "swap is on and pods may use it (LimitedSwap)")
    else:
        reason = "swap is on: etcd and the kubelet may be swapped out and respond slowly"
        yield SettingFinding(SettingSeverity.MINOR, "swap", reason, fix)


@dataclass(frozen=True, slots=True)
class _Sysctl:
    """A sysctl that the kubelet sets at startup, or requires with protectKernelDefaults."""

    name: str
    expected: int
    risks: Mapping[int, tuple[SettingSeverity, str]]


_SYSCTLS = (
    _Sysctl(
        "vm.overcommit_memory",
        1,
        {
            0: (SettingSeverity.MINOR, "allocations may fail while memory is still free"),
            2: (SettingSeverity.SERIOUS, "allocations fail while memory is still free"),
        },
    ),
    _Sysctl(
        "vm.panic_on_oom",
        0,
        {
            1: (SettingSeverity.SERIOUS, "running out of memory panics the node"),
            2: (SettingSeverity.SERIOUS, "any OOM panics the node, even one at a pod's limit"),
        },
    ),
    _Sysctl("kernel.panic", 10, {0: (SettingSeverity.MINOR, "after a panic the node stays down")}),
    _Sysctl("kernel.panic_on_oops", 1, {0: (SettingSeverity.MINOR, "the kernel keeps running after an oops")}),
)


def _audit_sysctls(config: NodeConfig) -> Iterator[SettingFinding]:
    for sysctl in _SYSCTLS:
        value = config.sysctls.get(sysctl.name)
        if value is None:
            yield SettingFinding(SettingSeverity.UNKNOWN, sysctl.name, sysctl.name, f"sysctl {sysctl.name}")
        elif value == sysctl.expected:
            yield SettingFinding(SettingSeverity.GOOD, sysctl.name, f"{value}, as the kubelet expects")
        else:
            severity, reason = sysctl.risks.get(value, (SettingSeverity.NOTE, "a custom value"))
            message = f"{value}: {reason}; the kubelet expects {sysctl.expected}"
            fix = "" if severity is SettingSeverity.NOTE else format_sysctl_fix(sysctl.name, sysctl.expected)
            code = "vm-overcommit-strict" if (sysctl.name, value) == ("vm.overcommit_memory", 2) else ""
            yield SettingFinding(severity, sysctl.name, message, fix, problem_code=code)


_KEY_QUOTAS = {"kernel.keys.root_maxkeys": 1_000_000, "kernel.keys.root_maxbytes": 25_000_000}
"""The kubelet expects these too. They matter only with protectKernelDefaults."""


def _audit_protection(config: NodeConfig) -> Iterator[SettingFinding]:
    """With protectKernelDefaults, the kubelet exits instead of setting a sysctl that differs."""
    if config.kubelet is None or not config.kubelet.protects_kernel_defaults:
        return
    expected_values = {sysctl.name: sysctl.expected for sysctl in _SYSCTLS} | _KEY_QUOTAS
    for name, expected in expected_values.items():
        value = config.sysctls.get(name)
        if value is not None and value != expected:
            reason = f"{name} is {value} instead of {expected}: the kubelet will fail at its next restart"
            fix = format_sysctl_fix(name, expected)
            setting = "protectKernelDefaults"
            yield SettingFinding(SettingSeverity.SERIOUS, setting, reason, fix, problem_code=FAILS_AT_RESTART)


# The preflight check. Problems are only warnings: none prevents stopping load, and several are k3s and RKE2
# defaults.

NODE_CONFIG_CHECK = "node-config"


def check_node_config(host: str, config: NodeConfig) -> tuple[CheckFinding, ...]:
    """Return one finding per setting."""
    if config.kubelet_count == 0 and config.kubelet is None:
        return (CheckFinding(NODE_CONFIG_CHECK, host, CheckLevel.SKIP, "no kubelet runs here"),)
    return tuple(_to_check_finding(host, finding) for finding in audit_node_config(config))


def check_imported_image(host: str, kubelet: KubeletConfig, image: str) -> tuple[CheckFinding, ...]:
    """Warn if the kubelet starts no pod from `image`, which is in no registry (pkg/kubelet/images/pullmanager)."""
    reference = parse_reference(image)
    name = f"{reference.registry}/{reference.repository}"
    is_listed = any(fnmatchcase(name, pattern) for pattern in kubelet.unverified_images)
    policy = kubelet.image_verification
    if policy != "AlwaysVerify" and (policy != "NeverVerifyAllowlistedImages" or is_listed):
        return ()
    text = f"imagePullCredentialsVerificationPolicy is {policy}, so the kubelet starts no pod from the imported {image}"
    fix = (
        "use a registry (`stressor image push`), or set the policy NeverVerifyAllowlistedImages "
        f"and add {name} to preloadedImagesVerificationAllowlist"
    )
    return (CheckFinding(NODE_CONFIG_CHECK, host, CheckLevel.WARN, text, fix, code="imported-image-untrusted"),)


def _to_check_finding(host: str, finding: SettingFinding) -> CheckFinding:
    code = finding.code
    if finding.severity is SettingSeverity.UNKNOWN:
        return make_unknown_finding(NODE_CONFIG_CHECK, host, CheckLevel.WARN, finding.reason, finding.fix, code=code)
    level = CheckLevel.PASS if finding.is_fine else CheckLevel.WARN
    return CheckFinding(NODE_CONFIG_CHECK, host, level, f"{finding.setting}: {finding.reason}", finding.fix, code=code)
