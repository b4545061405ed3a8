"""Text and JSON output of `stressor drill`."""

import json
from collections.abc import Sequence

from stressor.engine.drill_dates import called
from stressor.engine.drill_trial import Evidence, Rehearsal, Trial, Way
from stressor.engine.sleeper import Place
from stressor.errors import ExitCode
from stressor.journal import encode
from stressor.model import Host, Inventory
from stressor.report.lines import RULE, ascii_only, row

SCHEMA_VERSION = 1
_WORDS = {
    ExitCode.PASS: ("PASS", "pass"),
    ExitCode.INCONCLUSIVE: ("UNKNOWN", "unknown"),
    ExitCode.UNVERIFIED_HOSTS: ("FAIL", "fail"),
}


def code_of(hosts: Sequence[Host], trials: Sequence[Trial], rehearsals: Sequence[Rehearsal]) -> ExitCode:
    """A failure takes precedence over an unknown result, and that over a pass."""
    proven = {(trial.host, trial.way) for trial in trials if trial.proven}
    whole = all((host.name, way) in proven for host in hosts for way in Way)
    found = {one.evidence for one in rehearsals}
    if not whole or Evidence.FAILED in found:
        return ExitCode.UNVERIFIED_HOSTS
    return ExitCode.INCONCLUSIVE if Evidence.UNKNOWN in found else ExitCode.PASS


def trial_line(trial: Trial) -> str:
    state = "PROVEN" if trial.proven else "FAILED"
    text = _killed(trial) if trial.proven else trial.detail
    return f"{_took(trial.took_s)}  {ascii_only(trial.host):<14} {trial.way:<7} {state:<7} {ascii_only(text)}"


def rehearsal_line(one: Rehearsal) -> str:
    text = ", ".join(ascii_only(text) for text in (one.of, one.detail) if text)
    line = f"{_took(one.took_s)}  {ascii_only(one.host):<14} {one.what:<8} "
    return f"{line}{one.evidence.upper():<7} {text}".rstrip()


def _took(took_s: float | None) -> str:
    return "     " if took_s is None else f"{took_s:4.1f}s"


def _killed(trial: Trial) -> str:
    where = " (no systemd scope)" if trial.place is Place.NAMESPACE else ""
    return f"{trial.stopped} processes killed, none left{where}"


def ending(site: Inventory, trials: Sequence[Trial], rehearsals: Sequence[Rehearsal], code: ExitCode) -> str:
    """List the failures, the verdict and the next command."""
    bad = [trial for trial in trials if not trial.proven]
    lines = [RULE]
    for trial in bad:
        lines += row("FAILED", f"{trial.host}: {trial.way}: {trial.detail}")
    for one in rehearsals:
        if one.evidence is not Evidence.PROVEN:
            lines += row(one.evidence.upper(), f"{one.host}: {called(one)}: {one.detail}")
    count = len(trials) + len(rehearsals)
    good = len(trials) - len(bad) + sum(o.evidence is Evidence.PROVEN for o in rehearsals)
    lines += row(_WORDS[code][0], f"cluster {site.cluster}: {good} of {count} proven")
    return "\n".join([*lines, *row("NEXT", _next(code))])


def _next(code: ExitCode) -> str:
    return "stressor preflight --only login" if _failed(code) else "stressor preflight"


def _failed(code: ExitCode) -> bool:
    return code is ExitCode.UNVERIFIED_HOSTS


def document(
    site: Inventory,
    trials: Sequence[Trial],
    code: ExitCode,
    rehearsals: Sequence[Rehearsal] = (),
) -> str:
    """`hosts` holds the duration in seconds of every test on each host."""
    data = {
        "schema_version": SCHEMA_VERSION,
        "verdict": _WORDS[code][1],
        "exit_code": int(code),
        "next_command": _next(code),
        "cluster": site.cluster,
        "trials": [encode(trial) for trial in trials],
        "rehearsals": [encode(one) for one in rehearsals],
        "hosts": _times(trials, rehearsals),
    }
    return json.dumps(data, indent=2, allow_nan=False)


def _times(trials: Sequence[Trial], rehearsals: Sequence[Rehearsal]) -> dict[str, dict[str, float | None]]:
    found: dict[str, dict[str, float | None]] = {}
    for trial in trials:
        found.setdefault(trial.host, {})[trial.way] = trial.took_s
    for one in rehearsals:
        found.setdefault(one.host, {})[called(one)] = one.took_s
    return found
