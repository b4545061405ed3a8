"""Parse a kubelet's configuration from the output of node_config.sh, or from /configz.

The files show what the next start would use; /configz shows what is running. Files are combined as in kubelet 1.34
(cmd/kubelet/app/server.go): the --config file, then drop-ins in name order, merged key by key, then flags, which
replace.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import yaml

from stressor import userfile
from stressor.core.member import Distro
from stressor.core.node_config import UPSTREAM, Kubelet, NodeConfig
from stressor.core.node_fixes import Origin
from stressor.errors import ConfigError
from stressor.framing import Facts, script_argv, whole
from stressor.probes.etcd_flags import of_words
from stressor.probes.host_scripts import shipped

NAME = "node-config"
K3S_DROP_INS = "/var/lib/rancher/k3s/agent/etc/kubelet.conf.d"
K3S_FLAGS: Mapping[str, str] = {
    "eviction-hard": "imagefs.available<5%,nodefs.available<5%",
    "fail-swap-on": "false",
}
"""The flags that k3s passes to its kubelet when it has no drop-in directory (before 1.32)."""
_KUBEADM = ("/etc/kubernetes/bootstrap-kubelet.conf", "/var/lib/kubelet/config.yaml")
_MAPS = {
    "eviction-hard": ("evictionHard", "<"),
    "eviction-soft": ("evictionSoft", "<"),
    "kube-reserved": ("kubeReserved", "="),
    "system-reserved": ("systemReserved", "="),
}

Settings = dict[str, Any]


def argv(first: str = "", *words: str) -> tuple[str, ...]:
    """Return the command to run as root on the node. `prelude` is a constant script to run first, with `args`."""
    return script_argv(NAME, first + shipped("node_config"), *words)


def live(document: Mapping[str, Any]) -> Kubelet | None:
    """Parse a /configz response. Return None if it is malformed."""
    try:
        return _kubelet(document["kubeletconfig"])
    except (KeyError, TypeError, ValueError, AttributeError):
        return None


def of(facts: Facts) -> NodeConfig:
    """Parse the script's output. Settings that could not be read completely are unknown."""
    runs = tuple(_processes(facts))
    seen = len(runs) or (0 if facts.one("looked") else None)
    config = NodeConfig(seen, swap_kib=_swap(facts.all("swap")), sysctls=_sysctls(facts.all("sysctl")))
    if len(runs) != 1:
        return replace(config, problem=f"the kubelet's configuration (found {len(runs)} kubelets, expected 1)")
    try:
        flags = _flags(runs[0], facts)
        config = replace(config, origin=_origin(runs[0], flags, facts))
        settings = _settings(flags, _texts(facts.all("text")), facts.all("folder"))
        return replace(config, kubelet=_kubelet(settings))
    except ValueError as error:
        return replace(config, problem=str(error))


@dataclass(frozen=True, slots=True)
class _Process:
    """A kubelet, or a k3s process that embeds one. `name` is its comm."""

    name: str
    exe: str
    words: tuple[str, ...]

    @property
    def embedded(self) -> bool:
        return self.name.startswith("k3s")


def _processes(facts: Facts) -> Iterator[_Process]:
    for line in facts.all("process"):
        pid, name, exe = (*line.split(" ", 2), "", "")[:3]
        words = facts.all(f"word:{pid}")
        found = _Process(name, exe, words)
        # k3s is a multi-call binary and overwrites its argv, so argv[0] may hold all arguments.
        if not found.embedded or {"server", "agent"} & set(" ".join(words[:2]).split()[1:2]):
            yield found


def _texts(lines: Sequence[str]) -> dict[str, str]:
    """Return file contents by path."""
    found: dict[str, list[str]] = {}
    for line in lines:
        path, _, text = line.partition(":")
        found.setdefault(path, []).append(text)
    return {path: "\n".join(text) for path, text in found.items()}


def _flags(run: _Process, facts: Facts) -> dict[str, str]:
    """Return the kubelet's flags without dashes; for k3s, from its configuration. Raise ValueError if some are
    unread."""
    if not run.embedded:
        return dict(of_words(run.words).values)
    if facts.all("unread"):
        raise ValueError(f"kubelet-arg in {facts.all('unread')[0]} could not be read")
    own = dict(of_words(tuple(_args(facts.all("args")))).values)
    # k3s copies that file into its drop-in directory.
    own.pop("config", None)
    return {"config-dir": K3S_DROP_INS, **own} if facts.all("folder") else {**K3S_FLAGS, **own}


def _args(lines: Sequence[str]) -> Iterator[str]:
    """Yield the kubelet-arg values of all files. A later file replaces them, unless its key ends in `+`.

    An empty line precedes each file, and `|` precedes each of its lines.
    """
    files, found = [list[str]()], list[str]()
    for line in lines:
        if line.startswith("|"):
            files[-1].append(line[1:])
        else:
            files.append([])
    for text in filter(None, files):
        for name, value in _document("k3s' config.yaml", "\n".join(text)).items():
            more = value if isinstance(value, list) else [value]
            found = [*(found if name.endswith("+") else ()), *map(str, more)]
    yield from (f"--{one.lstrip('-')}" for one in found)


def _origin(run: _Process, flags: Mapping[str, str], facts: Facts) -> Origin:
    return Origin(_distro(run, facts), flags.get("config-dir", ""), frozenset(flags))


def _distro(run: _Process, facts: Facts) -> Distro | None:
    system, words = " ".join(facts.all("os")), " ".join((run.exe, *run.words))
    if "OPENSHIFT_VERSION" in system:
        return Distro.OPENSHIFT
    if run.embedded:
        return Distro.K3S
    if "/rancher/rke2" in words:
        return Distro.RKE2
    return Distro.KUBEADM if all(path in words for path in _KUBEADM) else None


def _settings(flags: Mapping[str, str], texts: Mapping[str, str], folders: Sequence[str]) -> Settings:
    """Merge the file, drop-ins and flags. Raise ValueError for an unreadable or invalid file."""
    path, folder = flags.get("config"), flags.get("config-dir")
    settings: Settings = {}
    if path:
        settings = _document(path, texts.get(path))
        unset = settings.get("evictionHard") is None
        if unset or settings.get("mergeDefaultEvictionSettings"):
            settings["evictionHard"] = {**UPSTREAM, **_strings(settings, "evictionHard")}
    if folder:
        if folder not in folders:
            raise ValueError(f"{folder} could not be read")
        inside = (one for one in texts if one.startswith(f"{folder.rstrip('/')}/"))
        for name in sorted(inside, key=lambda one: one.split("/")):
            settings = _patched(settings, _document(name, texts[name]))
    return settings | dict(_of_flags(flags))


def _document(path: str, text: str | None) -> Settings:
    try:
        userfile.check_yaml(path, text or "")
        found = None if text is None else yaml.safe_load(text)
    except ConfigError as error:
        raise ValueError(str(error)) from error
    except (yaml.YAMLError, RecursionError) as error:
        raise ValueError(f"{path} is not valid YAML") from error
    if not isinstance(found, dict):
        raise ValueError(f"{path} could not be read")
    return found


def _patched(base: Settings, patch: Mapping[str, Any]) -> Settings:
    """Apply a JSON merge patch (RFC 7396)."""
    found = {**base}
    for key, value in patch.items():
        if isinstance(value, Mapping):
            inner = found.get(key)
            found[key] = _patched(inner if isinstance(inner, dict) else {}, value)
        elif value is None:
            found.pop(key, None)
        else:
            found[key] = value
    return found


def _of_flags(flags: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    for name, (setting, sign) in _MAPS.items():
        if name in flags:
            pairs = (one.partition(sign) for one in flags[name].split(",") if one.strip())
            yield setting, {key.strip(): value.strip() for key, _, value in pairs}
    if "fail-swap-on" in flags:
        yield "failSwapOn", flags["fail-swap-on"].lower() in ("true", "t", "1")


def _kubelet(settings: Mapping[str, Any]) -> Kubelet:
    """Raise ValueError if a setting that must be a map is not one."""
    return Kubelet(
        _strings(settings, "evictionHard"),
        _strings(settings, "evictionSoft"),
        _strings(settings, "kubeReserved"),
        _strings(settings, "systemReserved"),
        fail_swap_on=settings.get("failSwapOn") is not False,
        swap_behavior=_strings(settings, "memorySwap").get("swapBehavior", ""),
        merges=settings.get("mergeDefaultEvictionSettings") is True,
    )


def _strings(settings: Mapping[str, Any], name: str) -> dict[str, str]:
    found = settings.get(name) or {}
    if not isinstance(found, Mapping):
        raise ValueError(f"{name} is not a map")
    return {str(key): str(value) for key, value in found.items()}


def _swap(lines: Sequence[str]) -> int | None:
    """Return the total size in /proc/swaps, or None if it could not be read."""
    if not lines:
        return None
    sizes = [line.split()[-3] for line in lines[1:] if len(line.split()) >= 5]
    return sum(filter(None, map(whole, sizes)))


def _sysctls(lines: Sequence[str]) -> dict[str, int]:
    found = (line.partition(" ") for line in lines)
    return {name.replace("/", "."): number for name, _, value in found if (number := whole(value)) is not None}
