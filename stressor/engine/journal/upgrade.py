"""Turn the records of earlier releases into today's. The reader applies this, so nothing after it knows a release.

No other module reads a fact from a message. Each pattern is the wording that those releases wrote, so it must not
follow a change to today's messages.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Termination
from stressor.engine.journal.records import JournalRecord, RecordKind

_FIRST_RELEASE = ("0.1.0", 1)
"""Its version and schema. The second release has the same version."""
_FIRST_ERROR_SCHEMA = 3
_READYZ_VERSIONS = ("0.1.", "0.2.", "0.3.", "0.4.")
"""Without the probe, these compared the latency of /readyz."""
_STORAGE_OVERRIDE = re.compile(r"; (allowed (?:because the inventory says|by the operator:) .*)", re.DOTALL)
_ACCEPTED_FAILURE = re.compile(r"\S+: (?P<check>\S+): .*?; accepted: (?P<reason>.*)")
_SLOW_THRESHOLD = re.compile(r"took more than (\d+(?:\.\d+)?) s")
_STARTUP_LIMIT = re.compile(r"every pod starts, p99 under (\d+(?:\.\d+)?) s")
_PROBE_ERROR = re.compile(r"first failed request to (?P<server>.+?): (?P<error>.+)", re.DOTALL)

_Fields = Mapping[str, Any]


def upgrade_record(record: JournalRecord, version: str, schema: int) -> tuple[JournalRecord, ...]:
    """Return the records that today's version would have written. `version` and `schema` are the journal's."""
    added = _UPGRADES[record.kind](record.data) if record.kind in _UPGRADES else {}
    if record.kind == RecordKind.PLAN and version.startswith(_READYZ_VERSIONS):
        added = {**added, "has_readyz_figures": True}
    if record.kind == RecordKind.TEXT and schema < _FIRST_ERROR_SCHEMA:
        added = _parse_probe_error(record.data)
    is_inconclusive = record.kind == RecordKind.FINISH and record.data.get("exit_code") == ExitCode.INCONCLUSIVE
    if is_inconclusive and (version, schema) == _FIRST_RELEASE:
        # That release recorded no verdict. It evaluated only a run that had passed so far, so this code was final.
        return record, replace(record, kind=RecordKind.VERDICT)
    return (replace(record, data={**record.data, **added}) if added else record,)


def _get_list(data: _Fields, key: str) -> list[Any]:
    return data[key] if isinstance(data.get(key), list) else []


def _upgrade_plan(plan: _Fields) -> _Fields:
    overrides, failures = [], []
    for note in map(str, _get_list(plan, "storage_notes")):
        if not note.partition(": ")[2].startswith("disjoint"):
            # A note that is not a proof counts as an override, whatever its form (I12).
            match = _STORAGE_OVERRIDE.search(note)
            overrides.append(match[1] if match else note.rpartition("; ")[2])
    for note in map(str, _get_list(plan, "accepted")):
        if match := _ACCEPTED_FAILURE.fullmatch(note):
            failures.append({**match.groupdict(), "note": note})
    parsed = {"storage_overrides": overrides, "accepted_failures": failures}
    return {key: items for key, items in parsed.items() if items and not isinstance(plan.get(key), list)}


def _add_slow_threshold(event: _Fields) -> _Fields:
    sample = event.get("sample")
    if not isinstance(sample, dict) or sample.get("threshold") or not sample.get("detail"):
        return {}
    match = _SLOW_THRESHOLD.search(str(sample["detail"]))
    return {"sample": {**sample, "threshold": float(match[1])}} if match else {}


def _add_termination(event: _Fields) -> _Fields:
    result = event.get("result")
    if not isinstance(result, dict) or result.get("termination") in tuple(Termination):
        return {}
    problems = list(map(str, _get_list(result, "problems")))
    evictions = [problem for problem in problems if "Evicted" in problem]
    if any("memory" in problem for problem in evictions):
        termination = Termination.MEMORY_EVICTION
    elif any("OOMKilled" in problem for problem in problems):
        termination = Termination.OOM_KILL
    elif evictions:
        termination = Termination.OTHER_EVICTION
    else:
        return {}
    return {"result": {**result, "termination": termination.value}}


def _add_startup_limits(continued: _Fields) -> _Fields:
    phases = []
    for phase in _get_list(continued, "phases"):
        match = _STARTUP_LIMIT.search(str(phase.get("limit"))) if isinstance(phase, dict) else None
        phases.append({"startup_limit_s": float(match[1]), **phase} if match else phase)
    return {"phases": phases}


def _parse_probe_error(note: _Fields) -> _Fields:
    """The probe's windows had no error text yet. Only this note has a server's first error."""
    match = _PROBE_ERROR.search(str(note.get("text")))
    return {"failed_server": match["server"], "first_error": match["error"]} if match else {}


_UPGRADES: Mapping[str, Callable[[_Fields], _Fields]] = {
    RecordKind.PLAN: _upgrade_plan,
    RecordKind.SAMPLE_TAKEN: _add_slow_threshold,
    RecordKind.LOAD_FINISHED: _add_termination,
    RecordKind.CONTINUED: _add_startup_limits,
}
"""Each returns the typed fields that its record lacks."""
