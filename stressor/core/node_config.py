"""How a node is set up for the moment at which its memory runs out, and what is wrong with that.

Facts come from `probes/node_config`, or from the kubelet's own word (configz); preflight shows the
findings, a phase that loads memory may add them to its result. `core/node_fixes` words what to do.

Sources: kubelet 1.34 (cmd/kubelet/app/server.go, pkg/kubelet/eviction, pkg/kubelet/cm), and k3s,
whose agent starts RKE2's kubelet, too (pkg/daemons/agent). docs/node-config.md has them by setting.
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
"""evictionHard where a kubelet has a configuration file that says nothing of it
(eviction.DefaultEvictionHard on Linux). Setting one of them drops all others."""
_RANCHER = MappingProxyType({"imagefs.available": "5%", "nodefs.available": "5%"})
SHIPPED: Mapping[Distro, Mapping[str, str]] = MappingProxyType({Distro.RKE2: _RANCHER, Distro.K3S: _RANCHER})
"""What a distribution sets by itself instead."""
IGNORED = frozenset({"0%", "100%"})
"""Thresholds that the kubelet takes for none."""
MEMORY = "memory.available"
RESERVE = "1Gi"
"""OpenShift's default of systemReserved: something to begin with, until it was measured."""


class Severity(StrEnum):
    """How much a finding matters. SERIOUS: memory that runs out ends as an outage. NOTE: it looks
    wrong and is not, or is somebody's choice."""

    GOOD = "good"
    NOTE = "note"
    MINOR = "minor"
    SERIOUS = "serious"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Finding:
    """One setting, judged. `fix` is what to do on this distribution, or how to find out what is
    unknown; empty where nothing needs to be done."""

    severity: Severity
    setting: str
    reason: str
    fix: str = ""


@dataclass(frozen=True, slots=True)
class Kubelet:
    """What a kubelet runs with: thresholds by signal, reserves by resource, as they are written.
    `merges`: mergeDefaultEvictionSettings."""

    eviction_hard: Mapping[str, str]
    eviction_soft: Mapping[str, str] = field(default_factory=dict)
    kube_reserved: Mapping[str, str] = field(default_factory=dict)
    system_reserved: Mapping[str, str] = field(default_factory=dict)
    fail_swap_on: bool = True
    swap_behavior: str = ""
    merges: bool = False


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """A node's facts. `kubelets` run there; None: that could not be seen. `kubelet` None: its
    settings are unknown, and `problem` says why. `swap_kib` 0: there is none. `sysctls` by name;
    what could not be read is missing."""

    kubelets: int | None
    kubelet: Kubelet | None = None
    origin: Origin = field(default_factory=Origin)
    swap_kib: int | None = None
    sysctls: Mapping[str, int] = field(default_factory=dict)
    problem: str = ""


def judge(config: NodeConfig) -> tuple[Finding, ...]:
    """Every setting with its finding, the worst first."""
    order = (Severity.SERIOUS, Severity.UNKNOWN, Severity.MINOR, Severity.NOTE, Severity.GOOD)
    found = (*_kubelet(config), *_swap(config), *_kernel(config))
    return tuple(sorted(found, key=lambda one: order.index(one.severity)))


def _kubelet(config: NodeConfig) -> Iterator[Finding]:
    kubelet = config.kubelet
    if kubelet is None:
        fix = "kubectl get --raw /api/v1/nodes/NODE/proxy/configz"
        reason = config.problem or "what the kubelet runs with"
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
    """Whether the kubelet evicts before the kernel kills."""
    missing = {signal: at for signal, at in UPSTREAM.items() if signal not in hard}
    low = MEMORY in hard and _low(hard[MEMORY])
    wanted = missing | ({MEMORY: UPSTREAM[MEMORY]} if low else {})
    if not wanted:
        return Finding(Severity.GOOD, "evictionHard", f"evicts below {MEMORY} {hard[MEMORY]}")
    fix = kubelet_fix(config.origin, "evictionHard", wanted, {**hard, **wanted})
    if MEMORY in missing:
        return Finding(Severity.SERIOUS, "evictionHard", _why_missing(config, kubelet, hard), fix)
    reason = f"no {', '.join(missing)}: a disk that is full evicts nobody"
    if low:
        reason = f"{MEMORY} {hard[MEMORY]} is less than upstream's {UPSTREAM[MEMORY]}"
    return Finding(Severity.MINOR, "evictionHard", reason, fix)


def _why_missing(config: NodeConfig, kubelet: Kubelet, hard: Mapping[str, str]) -> str:
    whose = config.origin.distro
    shipped = whose is not None and hard == SHIPPED.get(whose)
    said = f" (so {whose} ships it)" if shipped else ""
    if kubelet.merges:
        said = f"{said}; mergeDefaultEvictionSettings counts in the file of --config only"
    return f"no {MEMORY}{said}: the kernel kills, the kubelet evicts nobody"


def _low(threshold: str) -> bool:
    """Below upstream's. A share of the memory is somebody's choice."""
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
    """Without a reserve the limit of all pods together is the whole memory."""
    parts = {"kubeReserved": kubelet.kube_reserved, "systemReserved": kubelet.system_reserved}
    kept = [f"{n} {part['memory']}" for n, part in parts.items() if quantity(part.get("memory"))]
    if kept:
        return Finding(Severity.GOOD, "reserved", f"memory is kept back: {', '.join(kept)}")
    wanted = {"memory": RESERVE}
    fix = kubelet_fix(config.origin, "systemReserved", wanted, {**kubelet.system_reserved, **wanted})
    reason = "no memory is kept back: pods may take what kubelet and system need"
    return Finding(Severity.MINOR, "reserved", reason, fix)


def _swap(config: NodeConfig) -> Iterator[Finding]:
    kubelet, fix = config.kubelet, "swapoff -a, and take it out of /etc/fstab"
    fails = None if kubelet is None else kubelet.fail_swap_on
    if config.swap_kib is None:
        yield Finding(Severity.UNKNOWN, "swap", "whether there is swap", "cat /proc/swaps")
    elif config.swap_kib == 0:
        if fails is False:
            reason = "failSwapOn is false, and there is no swap: nothing follows"
            yield Finding(Severity.NOTE, "swap", reason)
        else:
            yield Finding(Severity.GOOD, "swap", "there is no swap")
    elif fails:
        reason = "there is swap, and failSwapOn is true: the kubelet will not start again"
        yield Finding(Severity.SERIOUS, "swap", reason, fix)
    elif kubelet is not None and kubelet.swap_behavior == "LimitedSwap":
        yield Finding(Severity.NOTE, "swap", "there is swap, and pods may use it: LimitedSwap")
    else:
        reason = "there is swap: etcd and kubelet may be swapped out, and answer late"
        yield Finding(Severity.MINOR, "swap", reason, fix)


@dataclass(frozen=True, slots=True)
class _Tunable:
    """A kernel setting that a kubelet makes at its start, or demands (protectKernelDefaults)."""

    name: str
    wanted: int
    worst: Mapping[int, tuple[Severity, str]]


_TUNABLES = (
    _Tunable(
        "vm.overcommit_memory",
        1,
        {
            0: (Severity.MINOR, "the kernel may refuse memory while there is some"),
            2: (Severity.SERIOUS, "the kernel refuses memory while there is some"),
        },
    ),
    _Tunable(
        "vm.panic_on_oom",
        0,
        {
            1: (Severity.SERIOUS, "memory that runs out ends the whole node"),
            2: (Severity.SERIOUS, "memory that runs out ends the whole node, pods' limits too"),
        },
    ),
    _Tunable("kernel.panic", 10, {0: (Severity.MINOR, "after a panic the node stays down")}),
    _Tunable("kernel.panic_on_oops", 1, {0: (Severity.MINOR, "a broken kernel goes on")}),
)


def _kernel(config: NodeConfig) -> Iterator[Finding]:
    for one in _TUNABLES:
        value = config.sysctls.get(one.name)
        if value is None:
            yield Finding(Severity.UNKNOWN, one.name, one.name, f"sysctl {one.name}")
        elif value == one.wanted:
            yield Finding(Severity.GOOD, one.name, f"{value}, as the kubelet wants it")
        else:
            severity, reason = one.worst.get(value, (Severity.NOTE, "somebody's choice"))
            said = f"{value}: {reason}; the kubelet wants {one.wanted}"
            fix = "" if severity is Severity.NOTE else kernel_fix(one.name, one.wanted)
            yield Finding(severity, one.name, said, fix)
