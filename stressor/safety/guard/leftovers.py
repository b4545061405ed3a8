"""Preflight check for state that earlier runs left in /run/stressor. A running guard locks the host."""

import re
from dataclasses import dataclass
from enum import StrEnum

from stressor.base.common.checks import CheckFinding, CheckLevel, HostReading, build_script_argv, make_unknown_finding
from stressor.base.model.hosts import Host
from stressor.base.model.plans import RUN_ID_PATTERN

NAME = "leftovers"
RECOVERY_DIR = "recover"
"""The directory of etcd recovery state, beside the run directories."""
_SCOPE = "processes not scanned"
# A reserved follow-up run that has not armed has no load, and is skipped.
# Only the state and start time in /proc/PID/stat are used, because a process can choose its name.
_SCRIPT = """\
[ -e /run/stressor ] || echo folder=none
[ -d /run/stressor ] && [ -r /run/stressor ] && [ -x /run/stressor ] && echo folder=read
for dir in /run/stressor/*/; do
    [ -d "$dir" ] || continue
    [ -e "$dir/follows" ] && [ ! -e "$dir/armed" ] && continue
    run=${dir%/}
    run=${run##*/}
    case $run in *[!a-z0-9-]*) run='?' ;; esac
    echo "run=$run"
    [ -e "$dir/tombstone" ] && echo "tombstone=$run"
    word=''
    { read -r word <"$dir/proof"; } 2>/dev/null
    case $word in
    CLEAN | STOPPED) echo "proven=$run" ;;
    *) echo "unproven=$run" ;;
    esac
    { read -r who <"$dir/holder"; } 2>/dev/null && echo "holder=$run $who"
    for file in "$dir"/guard.pid "$dir"/claim.*; do
        pid=''
        { read -r pid start <"$file"; } 2>/dev/null
        case $pid in '' | *[!0-9]*) continue ;; esac
        { read -r stat <"/proc/$pid/stat"; } 2>/dev/null || continue
        echo "guard=$run $pid ${start:--} ${stat##*) }"
    done
done
"""


@dataclass(frozen=True, slots=True)
class HostOwner:
    """A run with a running guard on a host. `user` is who started it, or "-" if unknown."""

    run: str
    pid: str
    user: str


class HostHold(StrEnum):
    """Whether a run holds a host.

    UNPROVEN: its directory exists, no guard is running, and no kill ended with proof. A tombstone is not proof, because
    it is written before the kill.
    """

    FREE = "free"
    HELD = "held"
    UNPROVEN = "unproven"


def build_command(host: Host) -> tuple[str, ...]:
    """List the run directories, their tombstones and their guard processes."""
    return build_script_argv(NAME, _SCRIPT)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """FAIL for a running guard. WARN for a dead guard without a tombstone, or a kill without proof."""
    facts, host = reading.facts, reading.host
    if facts.get_last("folder") == "none":
        return (CheckFinding(NAME, host, CheckLevel.PASS, f"no state from earlier runs; {_SCOPE}"),)
    if not is_state_readable(reading):
        remedy = "run `ls -l /run/stressor` as root"
        return (
            make_unknown_finding(NAME, host, CheckLevel.FAIL, "/run/stressor", remedy, code="run-state-unreadable"),
        )
    ended = set(facts.get_all("tombstone"))
    active = list_host_owners(reading)
    dead = sorted(set(facts.get_all("run")) - ended - {RECOVERY_DIR} - {owner.run for owner in active})
    unproven = sorted(set(facts.get_all("unproven")) & ended - {owner.run for owner in active})
    findings = (
        *_report_running_guards(host, active),
        *_report_unproven_runs(host, dead, "lost its guard", "guard-lost"),
        *_report_unproven_runs(host, unproven, "was killed without proof", "kill-not-proven"),
    )
    text = f"no guard running; {len(ended)} ended runs left tombstones; {_SCOPE}"
    return findings or (CheckFinding(NAME, host, CheckLevel.PASS, text),)


def list_host_owners(reading: HostReading) -> tuple[HostOwner, ...]:
    """Return the runs that have a running guard on the host."""
    facts = reading.facts
    users = dict(line.split(" ", 1) for line in facts.get_all("holder") if " " in line)
    guard_pids = dict(filter(None, map(_parse_running_guard, facts.get_all("guard"))))
    return tuple(HostOwner(run, pid, users.get(run, "-")[:64]) for run, pid in guard_pids.items())


def is_state_readable(reading: HostReading) -> bool:
    """Return whether /run/stressor was listed, or is known not to exist."""
    return reading.facts.get_last("folder") is not None


def get_host_hold(reading: HostReading, run: str) -> HostHold | None:
    """Return whether `run` holds the host, or None if /run/stressor is unreadable."""
    if not is_state_readable(reading):
        return None
    if any(owner.run == run for owner in list_host_owners(reading)):
        return HostHold.HELD
    return HostHold.UNPROVEN if run in list_unproven_runs(reading) else HostHold.FREE


def list_unproven_runs(reading: HostReading) -> list[str]:
    """Return the runs that have state on the host, but neither a running guard nor a kill that ended with proof."""
    facts = reading.facts
    proven = set(facts.get_all("tombstone")) & set(facts.get_all("proven"))
    guarded = {owner.run for owner in list_host_owners(reading)}
    return sorted(set(facts.get_all("run")) - proven - guarded - {RECOVERY_DIR})


def _parse_running_guard(line: str) -> tuple[str, str] | None:
    """Return the run and PID if that process still is the one that wrote the PID file.

    The line holds the run, PID and recorded start time, then /proc/PID/stat from field 3. The start time is field 22.
    """
    fields = line.split()
    if len(fields) < 23:
        return None
    run, pid, recorded_start, *stat = fields
    if stat[0] in ("Z", "X", "x") or stat[19] != recorded_start:
        return None
    return run, pid


def _report_running_guards(host: str, active: tuple[HostOwner, ...]) -> tuple[CheckFinding, ...]:
    return tuple(
        CheckFinding(
            NAME,
            host,
            CheckLevel.FAIL,
            f"run {owner.run[:24]}{_format_owner(owner)} has a running guard (pid {owner.pid[:10]})",
            f"wait for it to end, or {format_abort_command(owner.run)}",
            code="host-held-by-run",
        )
        for owner in active
    )


def _format_owner(owner: HostOwner) -> str:
    return "" if owner.user == "-" else f" by {owner.user}"


def _report_unproven_runs(host: str, runs: list[str], problem: str, code: str) -> tuple[CheckFinding, ...]:
    return tuple(
        CheckFinding(
            NAME,
            host,
            CheckLevel.WARN,
            f"run {run[:24]} {problem}: load may still be running",
            format_abort_command(run),
            code=code,
        )
        for run in runs
    )


def format_abort_command(run: str) -> str:
    """Return the abort command. The run name comes from the host, so it is validated first."""
    if re.fullmatch(RUN_ID_PATTERN, run):
        return f"stressor abort --run {run}"
    return "inspect /run/stressor as root"
