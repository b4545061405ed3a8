"""Check that SELinux lets load pods write to their `host_path`. The kubelet does not relabel a hostPath volume."""

import shlex
from collections.abc import Mapping
from dataclasses import dataclass

from stressor.base.common.checks import Check, CheckFinding, CheckLevel, HostReading, build_script_argv
from stressor.base.model.hosts import Host
from stressor.base.model.plans import Plan
from stressor.load.preflight.checks.capacity import get_step_requirements

NAME = "selinux"
_CHECK = Check(NAME)
# A runtime without SELinux support does not confine its containers, even on an enforcing host.
_SCRIPT = """\
mode=0
if [ -e /sys/fs/selinux/enforce ]; then mode=$(cat /sys/fs/selinux/enforce); fi
echo "enforce=$mode"
if [ "$mode" = 1 ] && grep -qs :container_t: /proc/[0-9]*/attr/current </dev/null; then echo confined=yes; fi
for folder; do
    echo "path=$folder"
    if [ "$mode" = 1 ]; then echo "label=$(stat -L -c %C -- "$folder" 2>/dev/null </dev/null)"; fi
done
"""
_WRITABLE_TYPES = ("container_file_t", "svirt_sandbox_file_t")
_SHARED_LEVEL = "s0"
"""A level with categories belongs to one other pod."""


@dataclass(frozen=True, slots=True)
class SelinuxCheck:
    """A `HostCheck` of the directories that load pods mount, by host name."""

    paths: Mapping[str, tuple[str, ...]]
    NAME = NAME

    def build_command(self, host: Host) -> tuple[str, ...]:
        """Read the SELinux mode and the label of each directory."""
        return build_script_argv(NAME, _SCRIPT, *self.paths.get(host.name, ()))

    def evaluate_reading(self, reading: HostReading) -> tuple[CheckFinding, ...]:
        """FAIL for a wrong label if containers are seen to be confined, otherwise WARN."""
        facts, host = reading.facts, reading.host
        paths, labels, mode = facts.get_all("path"), facts.get_all("label"), facts.get_last("enforce")
        if not paths:
            return (_CHECK.skip("no phase uses host_path on this host", host),)
        if mode == "0":
            return (_CHECK.ok("SELinux is not enforcing", host),)
        if mode != "1" or len(labels) != len(paths):
            return (_CHECK.warn_unknown("the SELinux mode", "run getenforce", host, code="selinux-mode-unknown"),)
        level = CheckLevel.FAIL if facts.get_last("confined") else CheckLevel.WARN
        return tuple(_check_label(host, path, label, level) for path, label in zip(paths, labels, strict=True))


def build_checks(plan: Plan | None) -> tuple[SelinuxCheck, ...]:
    """Return the check, or nothing if no phase uses `host_path`."""
    paths = map_host_paths(plan)
    return (SelinuxCheck(paths),) if paths else ()


def map_host_paths(plan: Plan | None) -> dict[str, tuple[str, ...]]:
    """Return the directories that the plan's load pods mount, by host name."""
    paths: dict[str, dict[str, None]] = {}
    for step in () if plan is None else plan.steps:
        if (path := get_step_requirements(step).host_path) is not None:
            for node in step.nodes:
                paths.setdefault(node, {})[path] = None
    return {node: tuple(names) for node, names in paths.items()}


def _check_label(host: str, path: str, label: str, level: CheckLevel) -> CheckFinding:
    fields = label.split(":", 3)
    if len(fields) < 3:
        remedy = f"create the directory if it is missing, then run ls -dZ {shlex.quote(path)}"
        return _CHECK.warn_unknown(f"the SELinux label of {path}", remedy, host, code="selinux-label-unknown")
    if fields[2] in _WRITABLE_TYPES and fields[3:] in ([], [_SHARED_LEVEL]):
        return _CHECK.ok(f"{path} has the SELinux type {fields[2]}", host)
    text = f"SELinux is enforcing and {path} is labelled {label}: confined pods cannot write there"
    remedy = f"if only stressor uses this directory, run `chcon -t container_file_t -l s0 {shlex.quote(path)}`"
    return _CHECK.report(level, text, remedy, host, code="selinux-label-wrong")
