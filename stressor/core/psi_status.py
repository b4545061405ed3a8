"""Determine whether a node collects and exposes container pressure (PSI), and if not, why.

Five things are needed: a kernel with PSI, PSI enabled at boot, cgroup v2, the kubelet's KubeletPSI feature gate, and
non-zero series at its endpoint. Only the last is proof. Sources: Documentation/accounting/psi.rst; KEP-4205;
kubernetes#136333 and #137326.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from stressor import wire

ENABLE = "stressor psi enable"
FIRST_KERNEL = (4, 20)
"""RHEL 8 backports PSI to 4.18."""
RESOURCES = ("cpu", "io", "memory")
_NUMBERS = re.compile(r"v?(\d+)\.(\d+)")
_TRUTH = re.compile(r"(?P<yes>[yYtT1]|[oO][nN])|(?P<no>[nNfF0]|[oO][fF])")
"""How the kernel parses a boolean argument (lib/kstrtox.c, kstrtobool)."""
_ABSENT = re.compile(r"no such file|not supported", re.IGNORECASE)
"""The read errors without PSI (ENOENT, EOPNOTSUPP) in glibc and musl. Other errors, such as a denied permission, say
nothing about the kernel."""
_BOOT = f"boot with psi=1: {ENABLE}"
_BUILD = "install a kernel with CONFIG_PSI=y"


class Says(StrEnum):
    """Whether a requirement for PSI is met."""

    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"


@wire.names("name says text fix")
@dataclass(frozen=True, slots=True)
class Fact:
    """The result of checking one requirement. `fix` is the remedy if it is not met."""

    name: str
    says: Says
    text: str
    fix: str = ""


@dataclass(frozen=True, slots=True)
class Support:
    """A host's PSI support. None means unknown.

    `built_in` and `off_by_default` come from the kernel configuration. `boot` is the value of the last `psi=` argument,
    or empty. `read_errors` has each resource's error: empty if the file was read, missing if it was not tried. `cgroup`
    is the cgroup version.
    """

    kernel: str = ""
    built_in: bool | None = None
    off_by_default: bool | None = None
    boot: str | None = None
    unread: Mapping[str, str] = field(default_factory=dict)
    cgroup: int | None = None

    @property
    def readable(self) -> bool:
        """Whether every pressure file was read, which proves that PSI is enabled."""
        return all(self.unread.get(name) == "" for name in RESOURCES)


def measures(support: Support) -> bool | None:
    """Return whether PSI is enabled according to the file reads, or None if they do not show it."""
    if support.readable:
        return True
    absent = all(_ABSENT.search(support.unread.get(name, "")) for name in RESOURCES)
    return False if absent else None


@dataclass(frozen=True, slots=True)
class Kubelet:
    """A kubelet's PSI state according to the API.

    `gates` are its configured feature gates, or None if unknown. `series` is the number of container_pressure_* series
    and of those above zero, or the reason why it is unknown.
    """

    version: str
    gates: Mapping[str, bool] | None = None
    series: tuple[int, int] | str = "its endpoint was not queried"


@wire.names("node says facts why")
@dataclass(frozen=True, slots=True)
class Status:
    """Whether a node exposes container PSI, with all checks. `cause` is the first failed one, else the first
    unknown."""

    node: str
    says: Says
    facts: tuple[Fact, ...]
    why: Fact | None = None


def judge(node: str, support: Support | str, kubelet: Kubelet | str) -> Status:
    """A string in place of `support` or `kubelet` is the reason why it is unknown."""
    before = (*_of_host(support), _gate(kubelet))
    series = "not queried" if isinstance(kubelet, str) else kubelet.series
    facts = (*before, _series(series, alone=all(one.says is Says.YES for one in before)))
    if facts[-1].says is Says.YES:
        return Status(node, Says.YES, facts)
    for says in (Says.NO, Says.UNKNOWN):
        for fact in facts:
            if fact.says is says:
                return Status(node, says, facts, fact)
    raise AssertionError("unreachable: the last check is NO or UNKNOWN")


def _of_host(support: Support | str) -> Iterator[Fact]:
    if isinstance(support, str):
        yield Fact("host", Says.UNKNOWN, support, "stressor preflight --only login")
        return
    yield _kernel(support)
    yield _boot(support)
    yield _files(support)
    yield _cgroup(support.cgroup)


def _kernel(support: Support) -> Fact:
    name, numbers = support.kernel or "?", _numbers(support.kernel)
    if support.readable:
        return Fact("kernel", Says.YES, f"{name} has PSI")
    if support.built_in is None:
        old = numbers is not None and numbers < FIRST_KERNEL
        told = "predates PSI, unless the vendor backported it" if old else "PSI support is unknown"
        return Fact("kernel", Says.UNKNOWN, f"{name}: {told}")
    if not support.built_in:
        return Fact("kernel", Says.NO, f"{name} was built without PSI", _BUILD)
    off = ", off unless booted with psi=1" if support.off_by_default else ""
    return Fact("kernel", Says.YES, f"{name} has PSI{off}")


def _boot(support: Support) -> Fact:
    if support.boot is None:
        says = Says.YES if support.readable else Says.UNKNOWN
        more = ", but PSI is on" if support.readable else ""
        return Fact("boot", says, f"the kernel's command line could not be read{more}")
    told = f"psi={support.boot}" if support.boot else "without psi="
    if support.readable:
        return Fact("boot", Says.YES, told)
    on = _asked_for(support.boot)
    if on is None and support.off_by_default is None:
        return Fact("boot", Says.UNKNOWN, f"{told}: this kernel's default is unknown")
    if on is None:
        on = not support.off_by_default
    return Fact("boot", Says.YES, told) if on else Fact("boot", Says.NO, told, _BOOT)


def _asked_for(boot: str | None) -> bool | None:
    """Return whether the boot argument enables PSI, or None if there is no valid one."""
    truth = _TRUTH.match(boot or "")
    return None if truth is None else bool(truth["yes"])


def _files(support: Support) -> Fact:
    if support.readable:
        return Fact("files", Says.YES, "/proc/pressure: cpu, io, memory can be read")
    bad = {name: why for name in RESOURCES if (why := support.unread.get(name)) != ""}
    told = f"/proc/pressure: {', '.join(bad)} cannot be read"
    why = next((why for why in bad.values() if why), "no output")
    if not _ABSENT.search(why):
        return Fact("files", Says.UNKNOWN, f"{told}: {why}")
    # A boot argument cannot help if psi=1 is already set or the kernel lacks PSI.
    vain = support.built_in is False or _asked_for(support.boot)
    return Fact("files", Says.NO, f"{told}: {why}", _BUILD if vain else _BOOT)


def _cgroup(version: int | None) -> Fact:
    if version is None:
        return Fact("cgroup", Says.UNKNOWN, "nothing is mounted at /sys/fs/cgroup")
    if version == 2:
        return Fact("cgroup", Says.YES, "v2")
    text = "v1, which has no per-cgroup pressure"
    return Fact("cgroup", Says.NO, text, "boot with systemd.unified_cgroup_hierarchy=1")


def _gate(kubelet: Kubelet | str) -> Fact:
    """KubeletPSI by version: alpha and off in 1.33, beta and on in 1.34, locked on from 1.36."""
    if isinstance(kubelet, str):
        return Fact("kubelet", Says.UNKNOWN, kubelet)
    numbers, version = _numbers(kubelet.version), kubelet.version or "?"
    if not isinstance(kubelet.series, str) and kubelet.series[0]:
        return Fact("kubelet", Says.YES, f"{version}: KubeletPSI is on (series are present)")
    if numbers is None:
        return Fact("kubelet", Says.UNKNOWN, f"{version}: unrecognized version")
    if numbers < (1, 33):
        return Fact("kubelet", Says.NO, f"{version} has no KubeletPSI", "upgrade to Kubernetes 1.34 or later")
    if numbers >= (1, 36):
        return Fact("kubelet", Says.YES, f"{version}: KubeletPSI is on, and cannot be disabled")
    return _configured(version, kubelet.gates, alpha=numbers == (1, 33))


def _configured(version: str, gates: Mapping[str, bool] | None, *, alpha: bool) -> Fact:
    """The gate's setting overrides AllAlpha and AllBeta (component-base, featuregate)."""
    stage, for_all = ("alpha", "AllAlpha") if alpha else ("beta", "AllBeta")
    told = f"{version}: KubeletPSI ({stage}) is"
    usual = "off" if alpha else "on"
    if gates is None:
        text = f"{told} {usual} by default; this kubelet's configuration is not known"
        return Fact("kubelet", Says.UNKNOWN, text)
    by = next((name for name in ("KubeletPSI", for_all) if name in gates), None)
    on = not alpha if by is None else gates[by]
    text = f"{told} {'on' if on else 'off'} by {'default' if by is None else f'{by}={on}'}"
    fix = "" if on else f"enable the feature gate: {ENABLE}"
    return Fact("kubelet", Says.YES if on else Says.NO, text, fix)


def _series(series: tuple[int, int] | str, *, alone: bool) -> Fact:
    """`others_pass` means that all other requirements are met."""
    if isinstance(series, str):
        return Fact("series", Says.UNKNOWN, series)
    total, moved = series
    if moved:
        return Fact("series", Says.YES, f"{total} container_pressure_* series at /metrics/cadvisor")
    if total:
        text = f"{total} container_pressure_* series, all zero: nothing is measured"
        return Fact("series", Says.NO, text, "check the kernel and the cgroup version")
    text = "no container_pressure_* series at /metrics/cadvisor"
    fix = "restart the kubelet: it detects PSI only at startup" if alone else ""
    return Fact("series", Says.NO, text, fix)


def _numbers(version: str) -> tuple[int, int] | None:
    found = _NUMBERS.match(version)
    return None if found is None else (int(found[1]), int(found[2]))
