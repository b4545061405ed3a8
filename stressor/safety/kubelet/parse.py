"""Parse a kubelet's configuration from the output of node_config.sh, or from /configz.

The files show what the next start would use; /configz shows what is running. Files are combined as in kubelet 1.34
(cmd/kubelet/app/server.go): the --config file, then drop-ins in name order, merged key by key, then flags, which
replace.
"""

import posixpath
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import yaml

from stressor.base.common import parse_limits
from stressor.base.common.framing import HostQuery, ScriptFacts, build_script_argv, build_script_query, parse_int
from stressor.base.common.host_scripts import load_scripts
from stressor.base.errors import ConfigError
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.probes.flags import parse_etcd_args
from stressor.safety.kubelet.audit import UPSTREAM_EVICTION_HARD, KubeletConfig, KubeletConfigSource, NodeConfig

SCRIPT_NAME = "node-config"
K3S_DROP_INS = "/var/lib/rancher/k3s/agent/etc/kubelet.conf.d"
K3S_FLAGS: Mapping[str, str] = {"eviction-hard": "imagefs.available<5%,nodefs.available<5%", "fail-swap-on": "false"}
"""The flags that k3s passes to its kubelet when it has no drop-in directory (before 1.32)."""
_KUBEADM_PATHS = ("/etc/kubernetes/bootstrap-kubelet.conf", "/var/lib/kubelet/config.yaml")
_DEFAULT_PORT, _DEFAULT_CERT_DIR = 10250, "/var/lib/kubelet/pki"
_RANCHER_CERTIFICATES = tuple(f"/var/lib/rancher/{name}/agent/serving-kubelet.crt" for name in ("rke2", "k3s"))
_MAP_FLAGS = {
    "eviction-hard": ("evictionHard", "<"),
    "eviction-soft": ("evictionSoft", "<"),
    "kube-reserved": ("kubeReserved", "="),
    "system-reserved": ("systemReserved", "="),
}
_BOOLEAN_FLAGS = {"fail-swap-on": "failSwapOn", "protect-kernel-defaults": "protectKernelDefaults"}

KubeletSettings = dict[str, Any]


def build_node_config_command(prelude: str = "", *args: str) -> tuple[str, ...]:
    """Return the command to run as root on the node. `prelude` is a constant script to run first, with `args`."""
    return build_script_argv(SCRIPT_NAME, prelude + load_scripts("stressor.safety.kubelet", "node_config"), *args)


def build_server_query() -> HostQuery[KubeletServer]:
    """Build the query for where the kubelet listens. Its parser raises ValueError if the settings do not show that."""
    return build_script_query(
        SCRIPT_NAME, load_scripts("stressor.safety.kubelet", "node_config"), parse=parse_kubelet_server
    )


def parse_configz(document: Mapping[str, Any]) -> KubeletConfig | None:
    """Parse a /configz response. Return None if it is malformed."""
    try:
        return _build_kubelet_config(document["kubeletconfig"])
    except KeyError, TypeError, ValueError, AttributeError:
        return None


def parse_node_config(facts: ScriptFacts) -> NodeConfig:
    """Parse the script's output. Settings that could not be read completely are unknown."""
    processes = tuple(_parse_processes(facts))
    count = len(processes) or (0 if facts.get_last("looked") else None)
    config = NodeConfig(
        count, swap_kib=_parse_swap_kib(facts.get_all("swap")), sysctls=_parse_sysctls(facts.get_all("sysctl"))
    )
    if len(processes) != 1:
        return replace(config, problem=f"the kubelet's configuration (found {len(processes)} kubelets, expected 1)")
    try:
        flags = _parse_flags(processes[0], facts)
        config = replace(config, origin=_detect_config_source(processes[0], flags, facts))
        settings = _merge_settings(flags, _parse_files(facts.get_all("text")), facts.get_all("folder"))
        return replace(config, kubelet=_build_kubelet_config(settings))
    except ValueError as error:
        return replace(config, problem=str(error))


@dataclass(frozen=True, slots=True)
class KubeletServer:
    """Where a kubelet listens, and the files that may hold its serving certificate. An empty address means all."""

    address: str
    port: int
    certificate_paths: tuple[str, ...]


def parse_kubelet_flags(facts: ScriptFacts) -> dict[str, str]:
    """Return the flags of the host's kubelet, without dashes. Raise ValueError if they are not known."""
    processes = tuple(_parse_processes(facts))
    if len(processes) != 1:
        raise ValueError(f"found {len(processes)} kubelets, expected 1")
    return _parse_flags(processes[0], facts)


def parse_kubelet_server(facts: ScriptFacts) -> KubeletServer:
    """Raise ValueError if the kubelet's configuration is not known."""
    flags = parse_kubelet_flags(facts)
    settings = _merge_settings(flags, _parse_files(facts.get_all("text")), facts.get_all("folder"))
    paths: tuple[str, ...]
    if flags.get("tls-cert-file"):
        paths = (flags["tls-cert-file"],)
    elif settings.get("tlsCertFile"):
        paths = (posixpath.join(posixpath.dirname(flags.get("config", "")), str(settings["tlsCertFile"])),)
    else:
        folder = flags.get("cert-dir", _DEFAULT_CERT_DIR)
        paths = (f"{folder}/kubelet-server-current.pem", f"{folder}/kubelet.crt", *_RANCHER_CERTIFICATES)
    address = flags.get("address") or settings.get("address") or ""
    port = flags.get("port") or settings.get("port") or _DEFAULT_PORT
    # An absolute path cannot be taken for an option of the command that reads it.
    return KubeletServer(str(address), int(str(port)), tuple(posixpath.join("/", path) for path in paths))


@dataclass(frozen=True, slots=True)
class _KubeletProcess:
    """A kubelet, or a k3s process that embeds one. `name` is its comm."""

    name: str
    exe: str
    argv: tuple[str, ...]

    @property
    def is_embedded(self) -> bool:
        return self.name.startswith("k3s")


def _parse_processes(facts: ScriptFacts) -> Iterator[_KubeletProcess]:
    for line in facts.get_all("process"):
        pid, name, exe = (*line.split(" ", 2), "", "")[:3]
        argv = facts.get_all(f"word:{pid}")
        process = _KubeletProcess(name, exe, argv)
        # k3s is a multi-call binary and overwrites its argv, so argv[0] may hold all arguments.
        if not process.is_embedded or {"server", "agent"} & set(" ".join(argv[:2]).split()[1:2]):
            yield process


def _parse_files(lines: Sequence[str]) -> dict[str, str]:
    """Return file contents by path."""
    files: dict[str, list[str]] = {}
    for line in lines:
        path, _, text = line.partition(":")
        files.setdefault(path, []).append(text)
    return {path: "\n".join(text) for path, text in files.items()}


def _parse_flags(process: _KubeletProcess, facts: ScriptFacts) -> dict[str, str]:
    """Return the kubelet's flags without dashes; for k3s, from its configuration. Raise ValueError if some are
    unread."""
    if not process.is_embedded:
        return dict(parse_etcd_args(process.argv).values)
    if facts.get_all("unread"):
        raise ValueError(f"kubelet-arg in {facts.get_all('unread')[0]} could not be read")
    flags = dict(parse_etcd_args(tuple(_parse_kubelet_args(facts.get_all("args")))).values)
    # k3s copies that file into its drop-in directory.
    flags.pop("config", None)
    return {"config-dir": K3S_DROP_INS, **flags} if facts.get_all("folder") else {**K3S_FLAGS, **flags}


def _parse_kubelet_args(lines: Sequence[str]) -> Iterator[str]:
    """Yield the kubelet-arg values of all files. A later file replaces them, unless its key ends in `+`.

    An empty line precedes each file, and `|` precedes each of its lines.
    """
    files, args = [list[str]()], list[str]()
    for line in lines:
        if line.startswith("|"):
            files[-1].append(line[1:])
        else:
            files.append([])
    for text in filter(None, files):
        for name, value in _load_yaml_map("k3s' config.yaml", "\n".join(text)).items():
            values = value if isinstance(value, list) else [value]
            args = [*(args if name.endswith("+") else ()), *map(str, values)]
    yield from (f"--{arg.lstrip('-')}" for arg in args)


def _detect_config_source(
    process: _KubeletProcess, flags: Mapping[str, str], facts: ScriptFacts
) -> KubeletConfigSource:
    return KubeletConfigSource(_detect_distro(process, facts), flags.get("config-dir", ""), frozenset(flags))


def _detect_distro(process: _KubeletProcess, facts: ScriptFacts) -> Distro | None:
    os_release, command_line = " ".join(facts.get_all("os")), " ".join((process.exe, *process.argv))
    if "OPENSHIFT_VERSION" in os_release:
        return Distro.OPENSHIFT
    if process.is_embedded:
        return Distro.K3S
    if "/rancher/rke2" in command_line:
        return Distro.RKE2
    return Distro.KUBEADM if all(path in command_line for path in _KUBEADM_PATHS) else None


def _merge_settings(flags: Mapping[str, str], texts: Mapping[str, str], folders: Sequence[str]) -> KubeletSettings:
    """Merge the file, drop-ins and flags. Raise ValueError for an unreadable or invalid file."""
    path, folder = flags.get("config"), flags.get("config-dir")
    settings: KubeletSettings = {}
    if path:
        settings = _load_yaml_map(path, texts.get(path))
        unset = settings.get("evictionHard") is None
        if unset or settings.get("mergeDefaultEvictionSettings"):
            settings["evictionHard"] = {**UPSTREAM_EVICTION_HARD, **_get_string_map(settings, "evictionHard")}
    if folder:
        if folder not in folders:
            raise ValueError(f"{folder} could not be read")
        drop_ins = (file_path for file_path in texts if file_path.startswith(f"{folder.rstrip('/')}/"))
        for name in sorted(drop_ins, key=lambda file_path: file_path.split("/")):
            settings = _apply_merge_patch(settings, _load_yaml_map(name, texts[name]))
    return settings | dict(_convert_flags(flags))


def _load_yaml_map(path: str, text: str | None) -> KubeletSettings:
    try:
        parse_limits.check_yaml(path, text or "")
        document = None if text is None else yaml.safe_load(text)
    except ConfigError as error:
        raise ValueError(str(error)) from error
    except (yaml.YAMLError, RecursionError) as error:
        raise ValueError(f"{path} is not valid YAML") from error
    if not isinstance(document, dict):
        raise ValueError(f"{path} could not be read")
    return document


def _apply_merge_patch(base: KubeletSettings, patch: Mapping[str, Any]) -> KubeletSettings:
    """Apply a JSON merge patch (RFC 7396)."""
    merged = {**base}
    for key, value in patch.items():
        if isinstance(value, Mapping):
            inner = merged.get(key)
            merged[key] = _apply_merge_patch(inner if isinstance(inner, dict) else {}, value)
        elif value is None:
            merged.pop(key, None)
        else:
            merged[key] = value
    return merged


def _convert_flags(flags: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    for name, (setting, separator) in _MAP_FLAGS.items():
        if name in flags:
            pairs = (item.partition(separator) for item in flags[name].split(",") if item.strip())
            yield setting, {key.strip(): value.strip() for key, _, value in pairs}
    for name, setting in _BOOLEAN_FLAGS.items():
        if name in flags:
            yield setting, flags[name].lower() in ("true", "t", "1")


def _build_kubelet_config(settings: Mapping[str, Any]) -> KubeletConfig:
    """Raise ValueError if a setting that must be a map is not one."""
    return KubeletConfig(
        _get_string_map(settings, "evictionHard"),
        _get_string_map(settings, "evictionSoft"),
        _get_string_map(settings, "kubeReserved"),
        _get_string_map(settings, "systemReserved"),
        fail_swap_on=settings.get("failSwapOn") is not False,
        swap_behavior=_get_string_map(settings, "memorySwap").get("swapBehavior", ""),
        merges_default_eviction=settings.get("mergeDefaultEvictionSettings") is True,
        image_verification=str(settings.get("imagePullCredentialsVerificationPolicy") or ""),
        unverified_images=tuple(map(str, settings.get("preloadedImagesVerificationAllowlist") or ())),
        memory_throttling_factor=_get_throttling_factor(settings),
        protects_kernel_defaults=settings.get("protectKernelDefaults") is True,
    )


def _get_throttling_factor(settings: Mapping[str, Any]) -> float | None:
    factor, gates = settings.get("memoryThrottlingFactor"), settings.get("featureGates")
    is_off = isinstance(gates, Mapping) and gates.get("MemoryQoS") is False
    # The kubelet does not start with a factor outside this range.
    return factor if not is_off and isinstance(factor, int | float) and 0 < factor <= 1 else None


def _get_string_map(settings: Mapping[str, Any], name: str) -> dict[str, str]:
    mapping = settings.get(name) or {}
    if not isinstance(mapping, Mapping):
        raise ValueError(f"{name} is not a map")
    return {str(key): str(value) for key, value in mapping.items()}


def _parse_swap_kib(lines: Sequence[str]) -> int | None:
    """Return the total size in /proc/swaps, or None if it could not be read."""
    if not lines:
        return None
    sizes = [line.split()[-3] for line in lines[1:] if len(line.split()) >= 5]
    return sum(filter(None, map(parse_int, sizes)))


def _parse_sysctls(lines: Sequence[str]) -> dict[str, int]:
    pairs = (line.partition(" ") for line in lines)
    return {name.replace("/", "."): number for name, _, value in pairs if (number := parse_int(value)) is not None}
