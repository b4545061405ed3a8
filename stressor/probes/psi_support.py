import re

from stressor.core.psi_status import RESOURCES, Support
from stressor.framing import Facts, parse_facts, script_argv
from stressor.probes.host_scripts import load_scripts

NAME = "psi-support"
_SOME = re.compile(r"some avg10=\S+ avg60=\S+ avg300=\S+ total=\d+")
_CGROUPS = {"cgroup2": 2, "tmpfs": 1, "cgroup": 1}
"""The cgroup version by the file system at /sys/fs/cgroup, as kubelets detect it. Hybrid setups are v1."""


def argv() -> tuple[str, ...]:
    """Build the command that runs psi_support.sh. It does not need root."""
    return script_argv(NAME, load_scripts("psi_support"))


def parse(text: str) -> Support | None:
    """Returns None if the output is truncated."""
    facts = parse_facts(NAME, text)
    if facts is None:
        return None
    boot = facts.all("boot")
    return Support(
        kernel=facts.one("kernel") or "",
        built_in=_option(facts, "CONFIG_PSI"),
        off_by_default=_option(facts, "CONFIG_PSI_DEFAULT_DISABLED"),
        # The kernel uses the last value.
        boot=(boot or ("",))[-1] if facts.one("cmdline") else None,
        unread={name: _unread(lines) for name in RESOURCES if (lines := facts.all(name))},
        cgroup=_CGROUPS.get(facts.one("cgroup") or ""),
    )


def _option(facts: Facts, name: str) -> bool | None:
    """Returns None if no kernel configuration was found."""
    lines = facts.all("config")
    return f"{name}=y" in lines if lines else None


def _unread(lines: tuple[str, ...]) -> str:
    """Return empty if the file was read, else the error at the end of `cat: FILE: error`."""
    if any(map(_SOME.fullmatch, lines)):
        return ""
    return lines[0].rpartition(": ")[2][:60] or "no total in the file"
