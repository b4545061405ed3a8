"""Audit how a node is configured for running out of memory: eviction, reservations, swap and sysctls.

Settings come from the node's files or from the kubelet's /configz. Sources: kubelet 1.34 (cmd/kubelet/app/server.go,
pkg/kubelet/eviction, pkg/kubelet/cm) and k3s, whose agent also starts RKE2's kubelet (pkg/daemons/agent).
docs/node-config.md lists them by setting.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from types import MappingProxyType

from stressor.core.member import Distro
from stressor.core.node_fixes import Origin, kernel_fix, kubelet_fix
from stressor.quantity import quantity

UPSTREAM: Mapping[str, str] = MappingProxyType(
    {
        "memory.available": "100Mi",
        "nodefs.available": "10%",
        "nodefs.inodesFree": "5%",
        "imagefs.available": "15%",
        "imagefs.inodesFree": "5%",
    }
)
"""The kubelet's default evictionHard on Linux (eviction.DefaultEvictionHard). Setting one drops the others."""
_RANCHER = MappingProxyType({"imagefs.available": "5%", "nodefs.available": "5%"})
SHIPPED: Mapping[Distro, Mapping[str, str]] = MappingProxyType({Distro.RKE2: _RANCHER, Distro.K3S: _RANCHER})
IGNORED = frozenset({"0%", "100%"})
"""Values that disable a threshold."""
MEMORY = "memory.available"
RESERVE = "1Gi"
"""OpenShift's default systemReserved: a starting point until usage is measured."""


class Severity(StrEnum):
    """SERIOUS: running out of memory causes an outage. NOTE: unusual but harmless, or a deliberate choice."""

    GOOD = "good"
    NOTE = "note"
    MINOR = "minor"
    SERIOUS = "serious"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Finding:
    """The evaluation of one setting. `fix` says how to correct or inspect it on this distribution, if needed."""

    severity: Severity
    setting: str
    reason: str
    fix: str = ""


@dataclass(frozen=True, slots=True)
class Kubelet:
    """A kubelet's thresholds by signal and reservations by resource, as written in its configuration."""

    eviction_hard: Mapping[str, str]
    eviction_soft: Mapping[str, str] = field(default_factory=dict)
    kube_reserved: Mapping[str, str] = field(default_factory=dict)
    system_reserved: Mapping[str, str] = field(default_factory=dict)
    fail_swap_on: bool = True
    swap_behavior: str = ""
    merges: bool = False


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """The settings of a node. None means unknown; `problem` says why `kubelet` is. Unreadable sysctls are absent."""

    kubelets: int | None
    kubelet: Kubelet | None = None
    origin: Origin = field(default_factory=Origin)
    swap_kib: int | None = None
    sysctls: Mapping[str, int] = field(default_factory=dict)
    problem: str = ""


def judge(config: NodeConfig) -> tuple[Finding, ...]:
    """Evaluate every setting, most severe first."""
    order = (Severity.SERIOUS, Severity.UNKNOWN, Severity.MINOR, Severity.NOTE, Severity.GOOD)
    found = (*_kubelet(config), *_swap(config), *_kernel(config))
    return tuple(sorted(found, key=lambda one: order.index(one.severity)))


def _kubelet(config: NodeConfig) -> Iterator[Finding]:
    kubelet = config.kubelet
    if kubelet is None:
        fix = "kubectl get --raw /api/v1/nodes/NODE/proxy/configz"
        reason = config.problem or "the kubelet's configuration"
        yield Finding(Severity.UNKNOWN, "kubelet", reason, fix)
        return
    hard = {signal: at for signal, at in kubelet.eviction_hard.items() if at not in IGNORED}
    yield _eviction(config, kubelet, hard)
    yield from _thresholds(hard)
    if MEMORY not in kubelet.eviction_soft:
        reason = "no soft threshold for memory: pods are evicted without a grace period"
        yield Finding(Severity.NOTE, "evictionSoft", reason)
    yield _reserved(config, kubelet)


def _eviction(config: NodeConfig, kubelet: Kubelet, hard: Mapping[str, str]) -> Finding:
    """Check that the kubelet evicts pods before the OOM killer runs."""
    missing = {signal: at for signal, at in UPSTREAM.items() if signal not in hard}
    low = MEMORY in hard and _low(hard[MEMORY])
    wanted = missing | ({MEMORY: UPSTREAM[MEMORY]} if low else {})
    if not wanted:
        return Finding(Severity.GOOD, "evictionHard", f"evicts below {MEMORY} {hard[MEMORY]}")
    fix = kubelet_fix(config.origin, "evictionHard", wanted, {**hard, **wanted})
    if MEMORY in missing:
        return Finding(Severity.SERIOUS, "evictionHard", _why_missing(config, kubelet, hard), fix)
    reason = f"no {', '.join(missing)}: no pods are evicted when a disk fills up"
    if low:
        reason = f"{MEMORY} {hard[MEMORY]} is below the upstream default of {UPSTREAM[MEMORY]}"
    return Finding(Severity.MINOR, "evictionHard", reason, fix)


def _why_missing(config: NodeConfig, kubelet: Kubelet, hard: Mapping[str, str]) -> str:
    whose = config.origin.distro
    shipped = whose is not None and hard == SHIPPED.get(whose)
    said = f" (the {whose} default)" if shipped else ""
    if kubelet.merges:
        said = f"{said}; mergeDefaultEvictionSettings applies only in the --config file"
    return f"no {MEMORY}{said}: the OOM killer runs before the kubelet evicts any pod"


def _low(threshold: str) -> bool:
    """Compare with the upstream default. A percentage counts as a deliberate choice."""
    size, least = quantity(threshold), quantity(UPSTREAM[MEMORY])
    return size is not None and least is not None and size < least


def _thresholds(hard: Mapping[str, str]) -> Iterator[Finding]:
    other = [
        f"{signal} {hard[signal]} (upstream {at})"
        for signal, at in UPSTREAM.items()
        if signal != MEMORY and hard.get(signal, at) != at
    ]
    if other:
        yield Finding(Severity.NOTE, "evictionHard", ", ".join(other))


def _reserved(config: NodeConfig, kubelet: Kubelet) -> Finding:
    """Check for reserved memory. Without it, pods together may use all memory."""
    parts = {"kubeReserved": kubelet.kube_reserved, "systemReserved": kubelet.system_reserved}
    kept = [f"{n} {part['memory']}" for n, part in parts.items() if quantity(part.get("memory"))]
    if kept:
        return Finding(Severity.GOOD, "reserved", f"memory is reserved: {', '.join(kept)}")
    wanted = {"memory": RESERVE}
    fix = kubelet_fix(config.origin, "systemReserved", wanted, {**kubelet.system_reserved, **wanted})
    reason = "no memory is reserved: pods can starve the kubelet and system services"
    return Finding(Severity.MINOR, "reserved", reason, fix)


def _swap(config: NodeConfig) -> Iterator[Finding]:
    kubelet, fix = config.kubelet, "swapoff -a, and remove the entry from /etc/fstab"
    fails = None if kubelet is None else kubelet.fail_swap_on
    if config.swap_kib is None:
        yield Finding(Severity.UNKNOWN, "swap", "whether swap is enabled", "cat /proc/swaps")
    elif config.swap_kib == 0:
        if fails is False:
            reason = "failSwapOn is false, which has no effect because swap is off"
            yield Finding(Severity.NOTE, "swap", reason)
        else:
            yield Finding(Severity.GOOD, "swap", "swap is off")
    elif fails:
        reason = "swap is on and failSwapOn is true: the kubelet will fail at its next restart"
        yield Finding(Severity.SERIOUS, "swap", reason, fix)
    elif kubelet is not None and kubelet.swap_behavior == "LimitedSwap":
        yield Finding(Severity.NOTE, "swap", "swap is on and pods may use it (LimitedSwap)")
    else:
        reason = "swap is on: etcd and the kubelet may be swapped out and respond slowly"
        yield Finding(Severity.MINOR, "swap", reason, fix)


@dataclass(frozen=True, slots=True)
class _Tunable:
    """A sysctl that the kubelet sets at startup, or requires with protectKernelDefaults."""

    name: str
    wanted: int
    worst: Mapping[int, tuple[Severity, str]]


_TUNABLES = (
    _Tunable(
        "vm.overcommit_memory",
        1,
        {
            0: (Severity.MINOR, "allocations may fail while memory is still free"),
            2: (Severity.SERIOUS, "allocations fail while memory is still free"),
        },
    ),
    _Tunable(
        "vm.panic_on_oom",
        0,
        {
            1: (Severity.SERIOUS, "running out of memory panics the node"),
            2: (Severity.SERIOUS, "any OOM panics the node, even one at a pod's limit"),
        },
    ),
    _Tunable("kernel.panic", 10, {0: (Severity.MINOR, "after a panic the node stays down")}),
    _Tunable("kernel.panic_on_oops", 1, {0: (Severity.MINOR, "the kernel keeps running after an oops")}),
)


def _kernel(config: NodeConfig) -> Iterator[Finding]:
    for one in _TUNABLES:
        value = config.sysctls.get(one.name)
        if value is None:
            yield Finding(Severity.UNKNOWN, one.name, one.name, f"sysctl {one.name}")
        elif value == one.wanted:
            yield Finding(Severity.GOOD, one.name, f"{value}, as the kubelet expects")
        else:
            severity, reason = one.worst.get(value, (Severity.NOTE, "a custom value"))
            said = f"{value}: {reason}; the kubelet expects {one.wanted}"
            fix = "" if severity is Severity.NOTE else kernel_fix(one.name, one.wanted)
            yield Finding(severity, one.name, said, fix)
