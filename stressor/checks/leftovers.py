"""Preflight check for state that earlier runs left in /run/stressor. A running guard locks the host."""

import re
from dataclasses import dataclass
from enum import StrEnum

from stressor.checks.base import CheckFinding, CheckLevel, HostReading, make_unknown_finding, script_argv
from stressor.model import Host

NAME = "leftovers"
RECOVERIES = "recover"
"""The directory of etcd recovery state, beside the run directories."""
# Only the state and start time in /proc/PID/stat are used, because a process can choose its name.
_SCRIPT = """\
[ -e /run/stressor ] || echo folder=none
[ -d /run/stressor ] && [ -r /run/stressor ] && [ -x /run/stressor ] && echo folder=read
for dir in /run/stressor/*/; do
    [ -d "$dir" ] || continue
    run=${dir%/}
    run=${run##*/}
    case $run in *[!a-z0-9-]*) run='?' ;; esac
    echo "run=$run"
    [ -e "$dir/tombstone" ] && echo "tombstone=$run"
    word=''
    { read -r word <"$dir/proof"; } 2>/dev/null
    case $word in
    CLEAN | STOPPED) echo "proven=$run" ;;
    *) [ -e "$dir/proof" ] && echo "unproven=$run" ;;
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
_RUN = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")


@dataclass(frozen=True, slots=True)
class Owner:
    """A run with a running guard on a host. `user` is who started it, or "-" if unknown."""

    run: str
    pid: str
    who: str


class Hold(StrEnum):
    """Whether a run holds a host.

    UNPROVEN: its directory exists, no guard is running, and no kill ended with proof. A tombstone is not proof, because
    it is written before the kill.
    """

    FREE = "free"
    HELD = "held"
    UNPROVEN = "unproven"


def build_command(host: Host) -> tuple[str, ...]:
    """List the run directories, their tombstones and their guard processes."""
    return script_argv(NAME, _SCRIPT)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """FAIL for a running guard. WARN for a dead guard without a tombstone, or a kill without proof."""
    facts, host = reading.facts, reading.host
    if facts.one("folder") == "none":
        return (CheckFinding(NAME, host, CheckLevel.PASS, "no state from earlier runs"),)
    if facts.one("folder") is None:
        remedy = "run `ls -l /run/stressor` as root"
        return (
            make_unknown_finding(NAME, host, CheckLevel.FAIL, "/run/stressor", remedy, code="run-state-unreadable"),
        )
    ended = set(facts.all("tombstone"))
    living = owners(reading)
    dead = sorted(set(facts.all("run")) - ended - {RECOVERIES} - {owner.run for owner in living})
    unproven = sorted(set(facts.all("unproven")) & ended - {owner.run for owner in living})
    found = (
        *_held(host, living),
        *_dead(host, dead, "lost its guard", "guard-lost"),
        *_dead(host, unproven, "was killed without proof", "kill-not-proven"),
    )
    text = f"no guard running; {len(ended)} ended runs left tombstones"
    return found or (CheckFinding(NAME, host, CheckLevel.PASS, text),)


def owners(reading: HostReading) -> tuple[Owner, ...]:
    """Return the runs that have a running guard on the host."""
    facts = reading.facts
    who = dict(line.split(" ", 1) for line in facts.all("holder") if " " in line)
    living = dict(filter(None, map(_living, facts.all("guard"))))
    return tuple(Owner(run, pid, who.get(run, "-")[:64]) for run, pid in living.items())


def hold(reading: HostReading, run: str) -> Hold | None:
    """Return whether `run` holds the host, or None if /run/stressor is unreadable."""
    facts = reading.facts
    if facts.one("folder") == "none":
        return Hold.FREE
    if facts.one("folder") is None:
        return None
    if any(owner.run == run for owner in owners(reading)):
        return Hold.HELD
    killed = run in facts.all("tombstone") and run in facts.all("proven")
    return Hold.FREE if killed or run not in facts.all("run") else Hold.UNPROVEN


def _living(line: str) -> tuple[str, str] | None:
    """Return the run and PID if that process still is the one that wrote the PID file.

    The line holds the run, PID and recorded start time, then /proc/PID/stat from field 3. The start time is field 22.
    """
    words = line.split()
    if len(words) < 23:
        return None
    run, pid, noted, *stat = words
    if stat[0] in ("Z", "X", "x") or stat[19] != noted:
        return None
    return run, pid


def _held(host: str, living: tuple[Owner, ...]) -> tuple[CheckFinding, ...]:
    return tuple(
        CheckFinding(
            NAME,
            host,
            CheckLevel.FAIL,
            f"run {owner.run[:24]}{_of(owner)} has a running guard (pid {owner.pid[:10]})",
            f"wait for it to end, or {abort_command(owner.run)}",
            code="host-held-by-run",
        )
        for owner in living
    )


def _of(owner: Owner) -> str:
    return "" if owner.who == "-" else f" by {owner.who}"


def _dead(host: str, runs: list[str], why: str, code: str) -> tuple[CheckFinding, ...]:
    return tuple(
        CheckFinding(
            NAME,
            host,
            CheckLevel.WARN,
            f"run {run[:24]} {why}: load may still be running",
            abort_command(run),
            code=code,
        )
        for run in runs
    )


def abort_command(run: str) -> str:
    """Return the abort command. The run name comes from the host, so it is validated first."""
    if _RUN.fullmatch(run):
        return f"stressor abort --run {run}"
    return "inspect /run/stressor as root"
