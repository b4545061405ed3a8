"""Determine whether a node collects and exposes container pressure (PSI), and if not, why.

Five things are needed: a kernel with PSI, PSI enabled at boot, cgroup v2, the kubelet's KubeletPSI feature gate, and
non-zero series at its endpoint. Only the last is proof. Sources: Documentation/accounting/psi.rst; KEP-4205;
kubernetes#136333 and #137326.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from io import BytesIO

from stressor.base import wire
from stressor.base.common.framing import HostQuery, ScriptFacts, build_script_query
from stressor.base.common.host_scripts import load_scripts

ENABLE_COMMAND = "stressor psi enable"
FIRST_PSI_KERNEL = (4, 20)
"""RHEL 8 backports PSI to 4.18."""
RESOURCES = ("cpu", "io", "memory")
_VERSION = re.compile(r"v?(\d+)\.(\d+)")
_KERNEL_BOOL = re.compile(r"(?P<yes>[yYtT1]|[oO][nN])|(?P<no>[nNfF0]|[oO][fF])")
"""How the kernel parses a boolean argument (lib/kstrtox.c, kstrtobool)."""
_NO_PSI_ERROR = re.compile(r"no such file|not supported", re.IGNORECASE)
"""The read errors without PSI (ENOENT, EOPNOTSUPP) in glibc and musl. Other errors, such as a denied permission, say
nothing about the kernel."""
_BOOT_FIX = f"boot with psi=1: {ENABLE_COMMAND}"
_GATE_FIX = f"enable the feature gate: {ENABLE_COMMAND}"
_KERNEL_FIX = "install a kernel with CONFIG_PSI=y"


class PsiState(StrEnum):
    """Whether a requirement for PSI is met."""

    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"


@wire.names(renamed={"state": "says"})
@dataclass(frozen=True, slots=True)
class PsiCheck:
    """The result of checking one requirement. `fix` is the remedy if it is not met."""

    name: str
    state: PsiState
    text: str
    fix: str = ""

    @property
    def is_fixed_by_enable(self) -> bool:
        return self.fix in (_BOOT_FIX, _GATE_FIX)


@dataclass(frozen=True, slots=True)
class HostPsiSupport:
    """A host's PSI support. None means unknown.

    `built_in` and `off_by_default` come from the kernel configuration. `boot` is the value of the last `psi=` argument,
    or empty. `read_errors` has each resource's error: empty if the file was read, missing if it was not tried. `cgroup`
    is the cgroup version.
    """

    kernel: str = ""
    built_in: bool | None = None
    off_by_default: bool | None = None
    boot: str | None = None
    read_errors: Mapping[str, str] = field(default_factory=dict)
    cgroup: int | None = None

    @property
    def is_readable(self) -> bool:
        """Whether every pressure file was read, which proves that PSI is enabled."""
        return all(self.read_errors.get(name) == "" for name in RESOURCES)


def is_psi_enabled(support: HostPsiSupport) -> bool | None:
    """Return whether PSI is enabled according to the file reads, or None if they do not show it."""
    if support.is_readable:
        return True
    absent = all(_NO_PSI_ERROR.search(support.read_errors.get(name, "")) for name in RESOURCES)
    return False if absent else None


@dataclass(frozen=True, slots=True)
class KubeletPsiState:
    """A kubelet's PSI state according to the API.

    `gates` are its configured feature gates, or None if unknown. `series` is the number of container_pressure_* series
    and of those above zero, or the reason why it is unknown.
    """

    version: str
    gates: Mapping[str, bool] | None = None
    series: tuple[int, int] | str = "its endpoint was not queried"


@wire.names(renamed={"state": "says", "checks": "facts", "cause": "why"})
@dataclass(frozen=True, slots=True)
class NodePsiStatus:
    """Whether a node exposes container PSI, with all checks. `cause` is the first failed one, else the first
    unknown."""

    node: str
    state: PsiState
    checks: tuple[PsiCheck, ...]
    cause: PsiCheck | None = None


def evaluate_psi_status(node: str, support: HostPsiSupport | str, kubelet: KubeletPsiState | str) -> NodePsiStatus:
    """A string in place of `support` or `kubelet` is the reason why it is unknown."""
    prerequisites = (*_check_host(support), _check_feature_gate(kubelet))
    series = "not queried" if isinstance(kubelet, str) else kubelet.series
    others_pass = all(check.state is PsiState.YES for check in prerequisites)
    checks = (*prerequisites, _check_series(series, others_pass=others_pass))
    if checks[-1].state is PsiState.YES:
        return NodePsiStatus(node, PsiState.YES, checks)
    unmet = [check for check in checks if check.state is not PsiState.YES]
    cause = min(unmet, key=lambda check: check.state is PsiState.UNKNOWN)
    return NodePsiStatus(node, cause.state, checks, cause)


def _check_host(support: HostPsiSupport | str) -> Iterator[PsiCheck]:
    if isinstance(support, str):
        yield PsiCheck("host", PsiState.UNKNOWN, support, "stressor preflight --only login")
        return
    yield _check_kernel(support)
    yield _check_boot_argument(support)
    yield _check_pressure_files(support)
    yield _check_cgroup_version(support.cgroup)


def _check_kernel(support: HostPsiSupport) -> PsiCheck:
    name, version = support.kernel or "?", _parse_major_minor(support.kernel)
    if support.is_readable:
        return PsiCheck("kernel", PsiState.YES, f"{name} has PSI")
    if support.built_in is None:
        old = version is not None and version < FIRST_PSI_KERNEL
        text = "predates PSI, unless the vendor backported it" if old else "PSI support is unknown"
        return PsiCheck("kernel", PsiState.UNKNOWN, f"{name}: {text}")
    if not support.built_in:
        return PsiCheck("kernel", PsiState.NO, f"{name} was built without PSI", _KERNEL_FIX)
    off = ", off unless booted with psi=1" if support.off_by_default else ""
    return PsiCheck("kernel", PsiState.YES, f"{name} has PSI{off}")


def _check_boot_argument(support: HostPsiSupport) -> PsiCheck:
    if support.boot is None:
        state = PsiState.YES if support.is_readable else PsiState.UNKNOWN
        more = ", but PSI is on" if support.is_readable else ""
        return PsiCheck("boot", state, f"the kernel's command line could not be read{more}")
    text = f"psi={support.boot}" if support.boot else "without psi="
    if support.is_readable:
        return PsiCheck("boot", PsiState.YES, text)
    on = _parse_boot_argument(support.boot)
    if on is None and support.off_by_default is None:
        return PsiCheck("boot", PsiState.UNKNOWN, f"{text}: this kernel's default is unknown")
    if on is None:
        on = not support.off_by_default
    return PsiCheck("boot", PsiState.YES, text) if on else PsiCheck("boot", PsiState.NO, text, _BOOT_FIX)


def _parse_boot_argument(boot: str | None) -> bool | None:
    """Return whether the boot argument enables PSI, or None if there is no valid one."""
    match = _KERNEL_BOOL.match(boot or "")
    return None if match is None else bool(match["yes"])


def _check_pressure_files(support: HostPsiSupport) -> PsiCheck:
    if support.is_readable:
        return PsiCheck("files", PsiState.YES, "/proc/pressure: cpu, io, memory can be read")
    errors = {name: error for name in RESOURCES if (error := support.read_errors.get(name)) != ""}
    text = f"/proc/pressure: {', '.join(errors)} cannot be read"
    error = next((error for error in errors.values() if error), "no output")
    if not _NO_PSI_ERROR.search(error):
        return PsiCheck("files", PsiState.UNKNOWN, f"{text}: {error}")
    # A boot argument cannot help if psi=1 is already set or the kernel lacks PSI.
    needs_kernel = support.built_in is False or _parse_boot_argument(support.boot)
    return PsiCheck("files", PsiState.NO, f"{text}: {error}", _KERNEL_FIX if needs_kernel else _BOOT_FIX)


def _check_cgroup_version(version: int | None) -> PsiCheck:
    if version is None:
        return PsiCheck("cgroup", PsiState.UNKNOWN, "nothing is mounted at /sys/fs/cgroup")
    if version == 2:
        return PsiCheck("cgroup", PsiState.YES, "v2")
    text = "v1, which has no per-cgroup pressure"
    return PsiCheck("cgroup", PsiState.NO, text, "boot with systemd.unified_cgroup_hierarchy=1")


def _check_feature_gate(kubelet: KubeletPsiState | str) -> PsiCheck:
    """KubeletPSI by version: alpha and off in 1.33, beta and on in 1.34, locked on from 1.36."""
    if isinstance(kubelet, str):
        return PsiCheck("kubelet", PsiState.UNKNOWN, kubelet)
    numbers, version = _parse_major_minor(kubelet.version), kubelet.version or "?"
    if not isinstance(kubelet.series, str) and kubelet.series[0]:
        return PsiCheck("kubelet", PsiState.YES, f"{version}: KubeletPSI is on (series are present)")
    if numbers is None:
        return PsiCheck("kubelet", PsiState.UNKNOWN, f"{version}: unrecognized version")
    if numbers < (1, 33):
        return PsiCheck("kubelet", PsiState.NO, f"{version} has no KubeletPSI", "upgrade to Kubernetes 1.34 or later")
    if numbers >= (1, 36):
        return PsiCheck("kubelet", PsiState.YES, f"{version}: KubeletPSI is on, and cannot be disabled")
    return _check_configured_gate(version, kubelet.gates, alpha=numbers == (1, 33))


def _check_configured_gate(version: str, gates: Mapping[str, bool] | None, *, alpha: bool) -> PsiCheck:
    """The gate's setting overrides AllAlpha and AllBeta (component-base, featuregate)."""
    stage, for_all = ("alpha", "AllAlpha") if alpha else ("beta", "AllBeta")
    prefix = f"{version}: KubeletPSI ({stage}) is"
    default = "off" if alpha else "on"
    if gates is None:
        text = f"{prefix} {default} by default; this kubelet's configuration is not known"
        return PsiCheck("kubelet", PsiState.UNKNOWN, text)
    source = next((name for name in ("KubeletPSI", for_all) if name in gates), None)
    on = not alpha if source is None else gates[source]
    text = f"{prefix} {'on' if on else 'off'} by {'default' if source is None else f'{source}={on}'}"
    fix = "" if on else _GATE_FIX
    return PsiCheck("kubelet", PsiState.YES if on else PsiState.NO, text, fix)


def _check_series(series: tuple[int, int] | str, *, others_pass: bool) -> PsiCheck:
    """`others_pass` means that all other requirements are met."""
    if isinstance(series, str):
        return PsiCheck("series", PsiState.UNKNOWN, series)
    total, nonzero = series
    if nonzero:
        return PsiCheck("series", PsiState.YES, f"{total} container_pressure_* series at /metrics/cadvisor")
    if total:
        text = f"{total} container_pressure_* series, all zero: nothing is measured"
        return PsiCheck("series", PsiState.NO, text, "check the kernel and the cgroup version")
    text = "no container_pressure_* series at /metrics/cadvisor"
    fix = "restart the kubelet: it detects PSI only at startup" if others_pass else ""
    return PsiCheck("series", PsiState.NO, text, fix)


def _parse_major_minor(version: str) -> tuple[int, int] | None:
    match = _VERSION.match(version)
    return None if match is None else (int(match[1]), int(match[2]))


_SOME_LINE = re.compile(r"some avg10=\S+ avg60=\S+ avg300=\S+ total=\d+")
_CGROUP_VERSIONS = {"cgroup2": 2, "tmpfs": 1, "cgroup": 1}
"""The cgroup version by the file system at /sys/fs/cgroup, as kubelets detect it. Hybrid setups are v1."""


def build_support_query() -> HostQuery[HostPsiSupport]:
    """Build the query that runs psi_support.sh. It does not need root."""
    return build_script_query("psi-support", load_scripts("stressor.track.psi", "psi_support"), parse=_parse_support)


def _parse_support(facts: ScriptFacts) -> HostPsiSupport:
    boot = facts.get_all("boot")
    return HostPsiSupport(
        kernel=facts.get_last("kernel") or "",
        built_in=_is_config_enabled(facts, "CONFIG_PSI"),
        off_by_default=_is_config_enabled(facts, "CONFIG_PSI_DEFAULT_DISABLED"),
        # The kernel uses the last value.
        boot=(boot or ("",))[-1] if facts.get_last("cmdline") else None,
        read_errors={name: _extract_read_error(lines) for name in RESOURCES if (lines := facts.get_all(name))},
        cgroup=_CGROUP_VERSIONS.get(facts.get_last("cgroup") or ""),
    )


def _is_config_enabled(facts: ScriptFacts, name: str) -> bool | None:
    """Return None if no kernel configuration was found."""
    lines = facts.get_all("config")
    return f"{name}=y" in lines if lines else None


def _extract_read_error(lines: tuple[str, ...]) -> str:
    """Return empty if the file was read, else the error at the end of `cat: FILE: error`."""
    if any(map(_SOME_LINE.fullmatch, lines)):
        return ""
    return lines[0].rpartition(": ")[2][:60] or "no total in the file"


PRESSURE_PREFIX = b"container_pressure_"
_LAST_SEEN_PREFIX = b"container_last_seen{"
"""cAdvisor writes this series for every cgroup that it reports, whatever else is disabled, and pressure series for the
same cgroups (metrics/prometheus.go)."""
_LABEL = re.compile(rb'(\w+)="((?:[^"\\]|\\.)*)"')


@dataclass(frozen=True, slots=True)
class CadvisorCounts:
    """Counts from a kubelet's /metrics/cadvisor.

    `pod_level` of the `cgroups` belong to a pod but are not containers. `pressure` counts series and `nonzero` those
    above zero: some kubelets write zeros when the kernel has no PSI (kubernetes#136333).
    """

    cgroups: int
    pod_level: int
    pressure: int
    nonzero: int


def parse_cadvisor_metrics(page: bytes) -> CadvisorCounts | str:
    """Return the counts, or the reason why there are none. A page without cgroups is unknown, not zero (I4)."""
    cgroups = pod_level = pressure = nonzero = 0
    # Read line by line to avoid copying a 100 MB page.
    for line in BytesIO(page):
        if line.startswith(_LAST_SEEN_PREFIX):
            cgroups += 1
            pod_level += _is_pod_level(line)
        elif line.startswith(PRESSURE_PREFIX):
            pressure += 1
            try:
                nonzero += _parse_sample_value(line) > 0.0
            except ValueError:
                return f"not a metric: {line[:100].decode('utf-8', 'replace')}"
    if not cgroups:
        return "the response lists no cgroups"
    return CadvisorCounts(cgroups, pod_level, pressure, nonzero)


def _is_pod_level(line: bytes) -> bool:
    """Match a pod's cgroup or its sandbox, which CRI-O names POD and containerd leaves unnamed."""
    labels = dict(_LABEL.findall(line))
    return bool(labels.get(b"pod")) and labels.get(b"container", b"") in (b"", b"POD")


def _parse_sample_value(line: bytes) -> float:
    """Parse the value after the labels, ignoring a timestamp. Raises ValueError."""
    return float(line.rpartition(b"} ")[2].partition(b" ")[0])
