"""Whether the pressure (PSI) of a node's containers is measured and published, and if not, why.

Five things have to come together: a kernel that has PSI, booted with it, cgroup v2, a kubelet whose
KubeletPSI is on, and series at its endpoint that move. Only the last one proves anything.
Sources: Documentation/accounting/psi.rst; KEP-4205; kubernetes#136333 and #137326.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from stressor import wire

ENABLE = "stressor psi enable"
FIRST_KERNEL = (4, 20)
"""RHEL 8 has it in its 4.18."""
RESOURCES = ("cpu", "io", "memory")
_NUMBERS = re.compile(r"v?(\d+)\.(\d+)")
_TRUTH = re.compile(r"(?P<yes>[yYtT1]|[oO][nN])|(?P<no>[nNfF0]|[oO][fF])")
"""How the beginning of a value reads to the kernel (lib/kstrtox.c, kstrtobool)."""
_ABSENT = re.compile(r"no such file|not supported", re.IGNORECASE)
"""What the read of a kernel without PSI answers (ENOENT, EOPNOTSUPP), by glibc and by musl. Any
other trouble, such as a missing right, says nothing of the kernel."""
_BOOT = f"boot with psi=1: {ENABLE}"
_BUILD = "a kernel with CONFIG_PSI=y"


class Says(StrEnum):
    """Whether a fact lets pressure be measured."""

    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"


@wire.names("name says text fix")
@dataclass(frozen=True, slots=True)
class Fact:
    """One of the things that have to come together. `fix` is what to do where it says no."""

    name: str
    says: Says
    text: str
    fix: str = ""


@dataclass(frozen=True, slots=True)
class Support:
    """What a host says. `built_in` and `off_by_default` are its kernel's configuration, None where
    nobody has it. `boot`: the value of its last argument `psi=`, empty without one, None where the
    command line could not be read. `unread`: by resource why its file cannot be read, empty where
    it can; a resource that is missing was not tried. `cgroup`: 1, 2, or None."""

    kernel: str = ""
    built_in: bool | None = None
    off_by_default: bool | None = None
    boot: str | None = None
    unread: Mapping[str, str] = field(default_factory=dict)
    cgroup: int | None = None

    @property
    def readable(self) -> bool:
        """Whether every file was read: that proves a kernel that measures."""
        return all(self.unread.get(name) == "" for name in RESOURCES)


def measures(support: Support) -> bool | None:
    """Whether its kernel does, by what reading the files answered; None: that says neither."""
    if support.readable:
        return True
    absent = all(_ABSENT.search(support.unread.get(name, "")) for name in RESOURCES)
    return False if absent else None


@dataclass(frozen=True, slots=True)
class Kubelet:
    """A kubelet by the API's word. `gates` are the feature gates that its configuration sets; None:
    nobody knows. `series` counts those of container_pressure_* and, of them, those above zero; a
    text says why nobody knows."""

    version: str
    gates: Mapping[str, bool] | None = None
    series: tuple[int, int] | str = "its endpoint was not asked"


@wire.names("node says facts why")
@dataclass(frozen=True, slots=True)
class Status:
    """A node: whether pressure of its containers is there to be scraped, and everything that was
    found. `why` is the first fact that forbids it, else the first that is unknown."""

    node: str
    says: Says
    facts: tuple[Fact, ...]
    why: Fact | None = None


def judge(node: str, support: Support | str, kubelet: Kubelet | str) -> Status:
    """Both as they answered, or why they did not."""
    before = (*_of_host(support), _gate(kubelet))
    series = "nobody was asked" if isinstance(kubelet, str) else kubelet.series
    facts = (*before, _series(series, alone=all(one.says is Says.YES for one in before)))
    if facts[-1].says is Says.YES:
        return Status(node, Says.YES, facts)
    for says in (Says.NO, Says.UNKNOWN):
        for fact in facts:
            if fact.says is says:
                return Status(node, says, facts, fact)
    raise AssertionError("a last fact that says no or unknown was found above")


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
        told = "older than PSI, unless its maker added it" if old else "whether it has PSI"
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
        return Fact("boot", Says.UNKNOWN, f"{told}: what this kernel does then is not known")
    if on is None:
        on = not support.off_by_default
    return Fact("boot", Says.YES, told) if on else Fact("boot", Says.NO, told, _BOOT)


def _asked_for(boot: str | None) -> bool | None:
    """Whether the boot argument switches PSI on; None without one that the kernel understands."""
    truth = _TRUTH.match(boot or "")
    return None if truth is None else bool(truth["yes"])


def _files(support: Support) -> Fact:
    """By reading them."""
    if support.readable:
        return Fact("files", Says.YES, "/proc/pressure: cpu, io, memory can be read")
    bad = {name: why for name in RESOURCES if (why := support.unread.get(name)) != ""}
    told = f"/proc/pressure: {', '.join(bad)} cannot be read"
    why = next((why for why in bad.values() if why), "no answer")
    if not _ABSENT.search(why):
        return Fact("files", Says.UNKNOWN, f"{told}: {why}")
    # Booted with psi=1 already, or nothing to switch on.
    vain = support.built_in is False or _asked_for(support.boot)
    return Fact("files", Says.NO, f"{told}: {why}", _BUILD if vain else _BOOT)


def _cgroup(version: int | None) -> Fact:
    if version is None:
        return Fact("cgroup", Says.UNKNOWN, "nothing is mounted at /sys/fs/cgroup")
    if version == 2:
        return Fact("cgroup", Says.YES, "v2")
    text = "v1, which has no pressure of single cgroups"
    return Fact("cgroup", Says.NO, text, "boot with systemd.unified_cgroup_hierarchy=1")


def _gate(kubelet: Kubelet | str) -> Fact:
    """KubeletPSI by version: alpha and off in 1.33, beta and on in 1.34, locked on from 1.36."""
    if isinstance(kubelet, str):
        return Fact("kubelet", Says.UNKNOWN, kubelet)
    numbers, version = _numbers(kubelet.version), kubelet.version or "?"
    if not isinstance(kubelet.series, str) and kubelet.series[0]:
        return Fact("kubelet", Says.YES, f"{version}: KubeletPSI is on, for there are series")
    if numbers is None:
        return Fact("kubelet", Says.UNKNOWN, f"{version}: no version that says what it has")
    if numbers < (1, 33):
        return Fact("kubelet", Says.NO, f"{version} has no KubeletPSI", "Kubernetes 1.34 or later")
    if numbers >= (1, 36):
        return Fact("kubelet", Says.YES, f"{version}: KubeletPSI is on, and cannot be off")
    return _configured(version, kubelet.gates, alpha=numbers == (1, 33))


def _configured(version: str, gates: Mapping[str, bool] | None, *, alpha: bool) -> Fact:
    """A gate's own setting beats the one for all of its stage (component-base, featuregate)."""
    stage, for_all = ("alpha", "AllAlpha") if alpha else ("beta", "AllBeta")
    told = f"{version}: KubeletPSI ({stage}) is"
    usual = "off" if alpha else "on"
    if gates is None:
        text = f"{told} {usual} by default; this kubelet's configuration is not known"
        return Fact("kubelet", Says.UNKNOWN, text)
    by = next((name for name in ("KubeletPSI", for_all) if name in gates), None)
    on = not alpha if by is None else gates[by]
    text = f"{told} {'on' if on else 'off'} by {'default' if by is None else f'{by}={on}'}"
    fix = "" if on else f"its feature gate: {ENABLE}"
    return Fact("kubelet", Says.YES if on else Says.NO, text, fix)


def _series(series: tuple[int, int] | str, *, alone: bool) -> Fact:
    """`alone`: nothing else is known to be missing."""
    if isinstance(series, str):
        return Fact("series", Says.UNKNOWN, series)
    total, moved = series
    if moved:
        return Fact("series", Says.YES, f"{total} of container_pressure_* at /metrics/cadvisor")
    if total:
        text = f"{total} of container_pressure_*, all zero: nothing is measured"
        return Fact("series", Says.NO, text, "see the kernel and the cgroups")
    text = "none of container_pressure_* at /metrics/cadvisor"
    fix = "restart the kubelet: it looks for PSI when it starts" if alone else ""
    return Fact("series", Says.NO, text, fix)


def _numbers(version: str) -> tuple[int, int] | None:
    found = _NUMBERS.match(version)
    return None if found is None else (int(found[1]), int(found[2]))
