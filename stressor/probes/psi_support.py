import re

from stressor.common.framing import ScriptFacts, build_script_argv, parse_facts
from stressor.core.psi_status import RESOURCES, HostPsiSupport
from stressor.etcd.probes.scripts import load_scripts

SUPPORT_PROBE_NAME = "psi-support"
_SOME_LINE = re.compile(r"some avg10=\S+ avg60=\S+ avg300=\S+ total=\d+")
_CGROUP_VERSIONS = {"cgroup2": 2, "tmpfs": 1, "cgroup": 1}
"""The cgroup version by the file system at /sys/fs/cgroup, as kubelets detect it. Hybrid setups are v1."""


def build_support_probe_argv() -> tuple[str, ...]:
    """Build the command that runs psi_support.sh. It does not need root."""
    return build_script_argv(SUPPORT_PROBE_NAME, load_scripts("psi_support"))


def parse_psi_support(text: str) -> HostPsiSupport | None:
    """Returns None if the output is truncated."""
    facts = parse_facts(SUPPORT_PROBE_NAME, text)
    if facts is None:
        return None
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
    """Returns None if no kernel configuration was found."""
    lines = facts.get_all("config")
    return f"{name}=y" in lines if lines else None


def _extract_read_error(lines: tuple[str, ...]) -> str:
    """Return empty if the file was read, else the error at the end of `cat: FILE: error`."""
    if any(map(_SOME_LINE.fullmatch, lines)):
        return ""
    return lines[0].rpartition(": ")[2][:60] or "no total in the file"
