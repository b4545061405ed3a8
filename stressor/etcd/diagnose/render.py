"""Render a diagnosis as 80-column text or as JSON. Standard library only (I6)."""

import json
import re
import textwrap
from collections.abc import Iterator, Sequence
from typing import Any

from stressor import wire
from stressor.errors import ExitCode
from stressor.etcd.diagnose import symptoms
from stressor.etcd.model import (
    ClusterState,
    Diagnosis,
    MemberFacts,
    MemberFinding,
    MemberState,
    WedgeEvidence,
    format_member_id,
)

SCHEMA_VERSION = 1
WIDTH = 80
_EVIDENCE_LINES = 3
"""Maximum lines per item of evidence; log lines can be long."""
_EVIDENCE_TEXTS = {
    WedgeEvidence.STOPPED: "all its threads are stopped (T)",
    WedgeEvidence.DISK_WAIT: "it is blocked on disk I/O (D) and makes no progress",
    WedgeEvidence.PIPE_WRITE: "its log pipe is full (pipe_write)",
    WedgeEvidence.QUEUE_GROWS: "it accepts no connections (Recv-Q grows)",
    WedgeEvidence.THREE_TIMEOUTS: "three linearizable reads timed out",
}
_VERDICTS = {ExitCode.PASS: "pass", ExitCode.FAILED: "fail", ExitCode.INCONCLUSIVE: "unknown"}


def get_diagnosis_exit_code(diagnosis: Diagnosis) -> ExitCode:
    """Return PASS if the cluster is healthy, FAILED if a fault is known, and INCONCLUSIVE otherwise."""
    states = {finding.state for finding in diagnosis.members}
    if diagnosis.cluster is ClusterState.HEALTHY:
        return ExitCode.PASS
    unhealthy_states = states - {MemberState.HEALTHY, MemberState.UNKNOWN}
    has_fault = any(cause.is_fault for cause in diagnosis.cause_details)
    return ExitCode.FAILED if unhealthy_states or has_fault else ExitCode.INCONCLUSIVE


def format_diagnosis_next_step(diagnosis: Diagnosis, cluster: str | None) -> str:
    """Return the next step, with `--cluster` added to its commands."""
    return _add_cluster_option(diagnosis.next_command, cluster)


def _add_cluster_option(text: str, cluster: str | None) -> str:
    if cluster is None:
        return text
    # preflight takes its cluster from the inventory.
    return re.sub(r"\bstressor (?!preflight)(\w+)", rf"stressor \1 --cluster {cluster}", text)


def render_diagnosis_text(diagnosis: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None) -> str:
    """Render each member with its evidence, then the causes, the verdict and the next step."""
    lines: list[str] = []
    for finding, member in zip(diagnosis.members, facts, strict=True):
        lines += [*_render_member(finding, member), ""]
    for cause in diagnosis.causes:
        lines += _wrap_line("cause   ", cause, max_lines=None)
    for note in (*_describe_pauses(diagnosis, facts), *_describe_hashes(facts)):
        lines += _wrap_line("note    ", note, max_lines=None)
    plural = "" if diagnosis.voters == 1 else "s"
    voters = "" if diagnosis.voters is None else f", {diagnosis.voters} voter{plural}"
    lines.append(f"VERDICT {diagnosis.cluster}{voters}")
    next_step = format_diagnosis_next_step(diagnosis, cluster)
    lines += _wrap_line("next    ", next_step, max_lines=None) if next_step else []
    return "\n".join(lines) + "\n"


def _describe_pauses(diagnosis: Diagnosis, facts: Sequence[MemberFacts]) -> Iterator[str]:
    """Name the serving members that the quorum cannot spare."""
    hosts_by_reason: dict[str, list[str]] = {}
    for member in filter(symptoms.has_linearizable_read, facts):
        check = diagnosis.get_pause_check(member.host)
        if not check.is_safe:
            hosts_by_reason.setdefault(check.reason, []).append(member.host)
    for reason, hosts in hosts_by_reason.items():
        yield f"do not pause, restart or reboot {' or '.join(hosts)}: {reason}"


def _describe_hashes(facts: Sequence[MemberFacts]) -> Iterator[str]:
    hosts = symptoms.find_uncompared_hosts(facts)
    if hosts and len(facts) > 1:
        scope = "" if len(hosts) == len(facts) else f" for {', '.join(hosts)}"
        yield f"hashes not compared{scope}: differing data would go unnoticed"


def _render_member(finding: MemberFinding, member: MemberFacts) -> Iterator[str]:
    distro = "" if member.distro is None else f"  ({member.distro})"
    yield f"{_sanitize_text(finding.host)}  {finding.state}{distro}"[:WIDTH]
    for line in finding.evidence:
        yield from _wrap_line("    ", line)
    for line in finding.excluded:
        yield from _wrap_line("    not ", line)
    if finding.kill_evidence:
        yield from _wrap_line(
            "    safe to kill: ", ", ".join(_EVIDENCE_TEXTS[evidence] for evidence in finding.kill_evidence)
        )
    if member.problem and member.problem not in finding.evidence:
        yield from _wrap_line("    incomplete data: ", member.problem)


def _wrap_line(prefix: str, line: str, max_lines: int | None = _EVIDENCE_LINES) -> list[str]:
    """Wrap `line` with a hanging indent after `prefix`. Text beyond `max_lines` is cut."""
    parts = textwrap.wrap(
        _sanitize_text(line), WIDTH - len(prefix), max_lines=max_lines, placeholder=" ...", break_on_hyphens=False
    )
    return [(prefix if index == 0 else " " * len(prefix)) + part for index, part in enumerate(parts)]


def _sanitize_text(line: str) -> str:
    """Replace non-printable characters: host output may contain terminal escape sequences."""
    return "".join(char if char.isprintable() else "?" for char in line)


def render_diagnosis_json(
    diagnosis: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None, took_s: float
) -> str:
    """Render the verdict, each member's finding and its facts as one JSON object."""
    code = get_diagnosis_exit_code(diagnosis)
    document = {
        "schema_version": SCHEMA_VERSION,
        "verdict": _VERDICTS[code],
        "exit_code": int(code),
        "next_command": format_diagnosis_next_step(diagnosis, cluster),
        "cluster": cluster,
        "state": diagnosis.cluster,
        "voters": diagnosis.voters,
        "causes": diagnosis.causes,
        "cause_details": [
            {
                **_add_hex_ids(wire.to_dict(cause)),
                "next_step": _add_cluster_option(cause.next_step, cluster),
                "is_fault": cause.is_fault,
            }
            for cause in diagnosis.cause_details
        ],
        "hashes_compared": not symptoms.find_uncompared_hosts(facts),
        "took_s": round(took_s, 3),
        "members": [
            {
                **wire.to_dict(finding),
                "next_command": _add_cluster_option(finding.next_command, cluster),
                "can_restart_help": diagnosis.can_restart_help(finding.host),
                "may_pause": diagnosis.get_pause_check(finding.host).is_safe,
                "facts": _add_hex_ids(_serialize_facts(member)),
            }
            for finding, member in zip(diagnosis.members, facts, strict=True)
        ],
    }
    return json.dumps(document, indent=2) + "\n"


def _serialize_facts(member: MemberFacts) -> Any:
    """Serialize member facts without command lines, which may contain secrets, and without histograms."""
    return _remove_keys(wire.to_dict(member), frozenset({"argv", "fsync_buckets"}))


def _add_hex_ids(value: Any) -> Any:
    """Add `KEY_hex` beside each decimal id."""
    if isinstance(value, list | tuple):
        return [_add_hex_ids(item) for item in value]
    if not isinstance(value, dict):
        return value
    result = {key: _add_hex_ids(item) for key, item in value.items()}
    for key in ("cluster_id", "member_id", "leader"):
        if key in value:
            result[f"{key}_hex"] = value[key] and format_member_id(value[key])
    return result


def _remove_keys(value: Any, names: frozenset[str]) -> Any:
    if isinstance(value, dict):
        return {k: _remove_keys(v, names) for k, v in value.items() if k not in names}
    if isinstance(value, list | tuple):
        return [_remove_keys(item, names) for item in value]
    return value
