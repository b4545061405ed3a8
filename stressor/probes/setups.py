"""Parsers for host and server output. They omit secrets and values that vary by day or by node. None means unknown."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping

from stressor.common.framing import ScriptFacts
from stressor.core.setups import UNSET, ConfigTopic
from stressor.signals import etcd

SYSCTLS = (
    "fs.aio-max-nr",
    "fs.inotify.max_user_instances",
    "kernel.numa_balancing",
    "kernel.pid_max",
    "kernel.sched_autogroup_enabled",
    "kernel.sched_cfs_bandwidth_slice_us",
    "kernel.sched_rt_runtime_us",
    "kernel.sched_schedstats",
    "net.core.default_qdisc",
    "net.core.netdev_max_backlog",
    "net.core.rmem_max",
    "net.core.somaxconn",
    "net.core.wmem_max",
    "net.ipv4.tcp_congestion_control",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_wmem",
    "net.netfilter.nf_conntrack_max",
    "vm.dirty_background_bytes",
    "vm.dirty_background_ratio",
    "vm.dirty_bytes",
    "vm.dirty_expire_centisecs",
    "vm.dirty_ratio",
    "vm.max_map_count",
    "vm.nr_hugepages",
    "vm.overcommit_memory",
    "vm.swappiness",
    "vm.vfs_cache_pressure",
    "vm.watermark_scale_factor",
    "vm.zone_reclaim_mode",
)
"""Excludes sysctls that depend on free memory at boot, such as fs.file-max."""
KERNEL_ARGUMENTS = (
    *("audit", "selinux", "apparmor", "psi", "preempt", "hugepages", "transparent_hugepage"),
    *("cgroup_disable", "cgroup_enable", "cgroup_no_v1", "systemd.unified_cgroup_hierarchy"),
    *("isolcpus", "nohz", "nohz_full", "rcu_nocbs", "nosmt", "maxcpus", "mem", "idle"),
    *("intel_idle.max_cstate", "processor.max_cstate", "intel_pstate", "amd_pstate"),
    *("mitigations", "nopti", "pti", "spectre_v2", "init_on_alloc", "init_on_free"),
    *("iommu", "intel_iommu", "amd_iommu"),
)
"""Other kernel arguments name disks and images, and may contain passwords."""
_MACHINE_FILES = {
    "/sys/devices/system/cpu/online": "cpus",
    "/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor": "governor",
    "/sys/devices/system/clocksource/clocksource0/current_clocksource": "clocksource",
    "/sys/kernel/mm/transparent_hugepage/enabled": "transparent_hugepage",
}
_SYSCTL_FILES = {f"/proc/sys/{name.replace('.', '/')}": name for name in SYSCTLS}
_COMMAND_LINE = "/proc/cmdline"
SETTINGS_FILES = (*_SYSCTL_FILES, *_MACHINE_FILES, _COMMAND_LINE)
SETTINGS_SCRIPT = """\
grep -Hs '' "$@" </dev/null | sed 's/^/setting=/'
grep -Ehsm 1 '^(model name|MemTotal)' /proc/cpuinfo /proc/meminfo </dev/null | sed 's/^/has=/'
"""
"""Embedded in another framed script, with SETTINGS_FILES as its arguments."""

_PER_NODE_KEYS = frozenset({"address", "healthzBindAddress", "podCIDR", "providerID"})
_SECRET = re.compile(r"^staticPodURL|(?i:header|token|secret|password|credentials?|key)$")
_URL_WITH_CREDENTIALS = re.compile(r"://.*[@?]")
_MAX_DEPTH = 8
_FEATURE_GATE = re.compile(rb'kubernetes_feature_enabled\{name="(\w+)"[^}]*\} ([01])')
_ETCD_VERSION = re.compile(r'server_version="([^"]+)"')
_ETCD_GATE = re.compile(r'\bname="(\w+)"')

SettingValues = dict[str, str]


def parse_host_settings(facts: ScriptFacts) -> dict[ConfigTopic, SettingValues]:
    """Parse the output of SETTINGS_SCRIPT. Topics without values are omitted."""
    files, hardware = _parse_pairs(facts.get_all("setting")), _parse_pairs(facts.get_all("has"))
    machine = {name: files[path] for path, name in _MACHINE_FILES.items() if path in files}
    if "model name" in hardware:
        machine["cpu"] = hardware["model name"]
    if memory := re.fullmatch(r"([0-9]{1,15}) kB", hardware.get("MemTotal", "")):
        machine["memory"] = format_gib(1024 * int(memory[1]))
    settings = {
        ConfigTopic.SYSCTL: {name: files[path] for path, name in _SYSCTL_FILES.items() if path in files},
        ConfigTopic.BOOT: _parse_kernel_arguments(files[_COMMAND_LINE]) if _COMMAND_LINE in files else {},
        ConfigTopic.MACHINE: machine,
    }
    return {topic: values for topic, values in settings.items() if values}


def format_gib(size_bytes: int) -> str:
    """Round to three digits, because available memory varies by a few pages between boots."""
    return f"{float(f'{size_bytes / 2**30:.3g}'):g}GiB"


def _parse_pairs(lines: Iterable[str]) -> SettingValues:
    parts = (line.partition(":") for line in lines)
    return {name.strip(): " ".join(value.split()) for name, _, value in parts}


def _parse_kernel_arguments(line: str) -> SettingValues:
    """Parse the kernel command line. Arguments after `--` belong to init."""
    settings = dict[str, list[str]]()
    for argument in line.partition(" -- ")[0].split():
        name, _, value = argument.partition("=")
        settings.setdefault(name, []).append(value or "(set)")
    return {name: " ".join(settings.get(name, (UNSET,))) for name in KERNEL_ARGUMENTS}


def parse_kubelet_settings(document: Mapping[str, object]) -> SettingValues | None:
    """Flatten the kubelet's /configz to names such as `featureGates.KubeletPSI`."""
    config = document.get("kubeletconfig")
    if not isinstance(config, Mapping) or not config:
        return None
    return dict(_flatten_config({k: v for k, v in config.items() if k not in _PER_NODE_KEYS}, ()))


def _flatten_config(value: object, path: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    if isinstance(value, bool | int | float):
        yield ".".join(path), json.dumps(value)
    elif len(path) > _MAX_DEPTH or (path and _SECRET.search(path[-1])):
        return
    elif isinstance(value, str):
        yield ".".join(path), "(an address with a login)" if _URL_WITH_CREDENTIALS.search(value[:2000]) else value
    elif isinstance(value, Mapping | list):
        for key, inner in value.items() if isinstance(value, Mapping) else enumerate(value):
            yield from _flatten_config(inner, (*path, str(key)))


def parse_etcd_settings(body: bytes) -> SettingValues | None:
    """Read version, quota and (from etcd 3.6) feature gates from /metrics."""
    quota, gate = "etcd_server_quota_backend_bytes", "etcd_server_feature_enabled"
    settings = SettingValues()
    for name, labels, value in etcd.iter_metric_lines(body, ("etcd_server_version", quota, gate)):
        if name == quota:
            settings["quota"] = format_gib(int(value))
        elif name == gate and (gate_match := _ETCD_GATE.search(labels)):
            settings[f"gate {gate_match[1]}"] = json.dumps(value != 0)
        elif version := _ETCD_VERSION.search(labels):
            settings["version"] = version[1]
    return settings or None


def parse_apiserver_version(body: bytes) -> SettingValues | None:
    try:
        version = json.loads(body)["gitVersion"]
    except (ValueError, KeyError, TypeError, RecursionError):
        return None
    return {"version": version} if isinstance(version, str) and version else None


def parse_feature_gates(lines: Iterable[bytes]) -> SettingValues | None:
    """Read feature gates from an API server's complete /metrics response (Kubernetes 1.26 and later)."""
    matches = filter(None, map(_FEATURE_GATE.fullmatch, lines))
    return {match[1].decode(): json.dumps(match[2] == b"1") for match in matches} or None
