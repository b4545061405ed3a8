"""Render a diagnosis as 80-column text or as JSON. Standard library only (I6)."""

import shlex
from collections.abc import Iterator, Sequence
from typing import Any

from stressor.base import wire
from stressor.base.errors import ExitCode
from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.diagnose.coverage import evaluate_coverage, is_warning
from stressor.safety.etcd.diagnose.membership import describe_restart_risk
from stressor.safety.etcd.model.diagnosis import ClusterState, Diagnosis, MemberFinding, MemberState, WedgeEvidence
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.member_ids import format_member_id
from stressor.safety.etcd.output import CLUSTER_COMMAND, WIDTH, render_json, render_text, sanitize_text, wrap_line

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
    unhealthy_states = states - {MemberState.HEALTHY, MemberState.UNKNOWN, MemberState.NO_ETCD}
    has_fault = any(cause.is_fault for cause in diagnosis.cause_details)
    return ExitCode.FAILED if unhealthy_states or has_fault else ExitCode.INCONCLUSIVE


def format_diagnosis_next_step(diagnosis: Diagnosis, cluster: str | None, inventory: str | None = None) -> str:
    """Return the next step, with `--cluster` or `--inventory` added to its commands."""
    return _add_cluster_option(diagnosis.next_command, cluster, inventory)


def _add_cluster_option(text: str, cluster: str | None, inventory: str | None = None) -> str:
    if cluster is None:
        return text
    option = f"--cluster {cluster}" if inventory is None else f"--inventory {shlex.quote(inventory)}"
    return CLUSTER_COMMAND.sub(lambda match: f"{match[0]} {option}", text)


def render_diagnosis_text(
    diagnosis: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None, inventory: str | None = None
) -> str:
    """Render each member with its evidence, then the causes, the verdict and the next step."""
    lines: list[str] = []
    for finding, member in zip(diagnosis.members, facts, strict=True):
        lines += [*_render_member(finding, member), ""]
    coverage = evaluate_coverage(diagnosis, facts)
    for cause in diagnosis.cause_details:
        if not is_warning(cause):
            lines += wrap_line("cause   ", cause.message)
    for note in _describe_pauses(diagnosis, facts):
        lines += wrap_line("note    ", note)
    plural = "" if diagnosis.voters == 1 else "s"
    voters = "" if diagnosis.voters is None else f", {diagnosis.voters} voter{plural}"
    next_step = format_diagnosis_next_step(diagnosis, cluster, inventory)
    return render_text(lines, f"{diagnosis.cluster}{voters}", next_step, coverage=coverage)


def _describe_pauses(diagnosis: Diagnosis, facts: Sequence[MemberFacts]) -> Iterator[str]:
    """Name the serving members that the quorum cannot spare."""
    hosts_by_reason: dict[str, list[str]] = {}
    for member in filter(symptoms.has_linearizable_read, facts):
        check = diagnosis.get_pause_check(member.host)
        if not check.is_safe:
            hosts_by_reason.setdefault(check.reason, []).append(member.host)
    for reason, hosts in hosts_by_reason.items():
        yield f"do not pause, restart or reboot {' or '.join(hosts)}: {reason}"


def _render_member(finding: MemberFinding, member: MemberFacts) -> Iterator[str]:
    distro = "" if member.distro is None else f"  ({member.distro})"
    yield f"{sanitize_text(finding.host)}  {finding.state}{distro}"[:WIDTH]
    items = [*(("", line) for line in finding.evidence), *(("not ", line) for line in finding.excluded)]
    if member.is_restart_safe:
        items.append(("safe to kill: ", ", ".join(_EVIDENCE_TEXTS[evidence] for evidence in finding.kill_evidence)))
    elif finding.kill_evidence:
        items.append(("do not kill: ", describe_restart_risk(member)))
    items.append(("incomplete data: ", "" if member.problem in finding.evidence else member.problem))
    for label, text in items:
        if text.strip():
            yield from wrap_line(f"    {label}", text, _EVIDENCE_LINES)


def render_diagnosis_json(
    diagnosis: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None, took_s: float, inventory: str | None = None
) -> str:
    """Render the verdict, each member's finding and its facts as one JSON object."""
    code = get_diagnosis_exit_code(diagnosis)
    return render_json(
        _VERDICTS[code],
        code,
        format_diagnosis_next_step(diagnosis, cluster, inventory),
        cluster,
        state=diagnosis.cluster,
        voters=diagnosis.voters,
        causes=diagnosis.causes,
        cause_details=[
            {
                **_prepare_json(wire.to_dict(cause)),
                "next_step": _add_cluster_option(cause.next_step, cluster, inventory),
                "is_fault": cause.is_fault,
            }
            for cause in diagnosis.cause_details
        ],
        hashes_compared=not symptoms.find_uncompared_hosts(facts),
        **wire.to_dict(evaluate_coverage(diagnosis, facts)),
        took_s=round(took_s, 3),
        members=[
            {
                **wire.to_dict(finding),
                "next_command": _add_cluster_option(finding.next_command, cluster, inventory),
                "can_restart_help": diagnosis.can_restart_help(finding.host),
                "may_pause": diagnosis.get_pause_check(finding.host).is_safe,
                "facts": _prepare_json(wire.to_dict(member)),
            }
            for finding, member in zip(diagnosis.members, facts, strict=True)
        ],
    )


def _prepare_json(value: Any) -> Any:
    """Add `KEY_hex` beside each decimal id. Drop histograms, and command lines, which may contain secrets."""
    if isinstance(value, list | tuple):
        return [_prepare_json(item) for item in value]
    if not isinstance(value, dict):
        return value
    result = {key: _prepare_json(item) for key, item in value.items() if key not in ("argv", "fsync_buckets")}
    for key in ("cluster_id", "member_id", "leader"):
        if key in value:
            result[f"{key}_hex"] = value[key] and format_member_id(value[key])
    return result
