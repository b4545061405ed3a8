"""Render the output of `stressor etcd` as 80-column text or as JSON. Standard library only (I6)."""

from collections.abc import Iterator, Sequence

from stressor.base import wire
from stressor.safety.etcd.diagnose.coverage import evaluate_coverage
from stressor.safety.etcd.diagnose.render import format_diagnosis_next_step, get_diagnosis_exit_code
from stressor.safety.etcd.model.diagnosis import Diagnosis
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import DbUsage, format_db_usage
from stressor.safety.etcd.output import render_json, render_text, wrap_line
from stressor.safety.etcd.recover.model import (
    NoActionNeeded,
    RecoveryDecision,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryRefusal,
)
from stressor.safety.etcd.recover.render import render_decision

_DEFRAG = "stressor etcd defrag"


def format_db_advice(usage: DbUsage) -> str:
    """Return advice for a nearly full or fragmented database, or an empty string."""
    if usage.is_nearly_full:
        return f"writes stop at the quota. Run `stressor etcd compact` and `{_DEFRAG}`, or raise the quota"
    return f"more than half of the db file is unused: `{_DEFRAG}`" if usage.is_fragmented else ""


def render_status_text(
    diagnosis: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None, inventory: str | None = None
) -> str:
    """Render each member's database, then the verdict and the next step."""
    lines: list[str] = []
    for finding, member in zip(diagnosis.members, facts, strict=True):
        lines += wrap_line("", f"{finding.host}  {finding.state}  {_get_role(member)}")
        lines += wrap_line("    ", format_db_usage(member.db_usage))
        lines += wrap_line("    ", _format_revision(member))
        if advice := format_db_advice(member.db_usage):
            lines += wrap_line("    ! ", advice)
    lines.append("")
    for cause in diagnosis.cause_details:
        if cause.is_fault:
            lines += wrap_line("cause   ", cause.message)
    next_step = format_diagnosis_next_step(diagnosis, cluster, inventory)
    return render_text(lines, diagnosis.cluster, next_step, coverage=evaluate_coverage(diagnosis, facts))


def render_status_json(
    diagnosis: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None, inventory: str | None = None
) -> str:
    members = [
        {
            "host": finding.host,
            "state": finding.state,
            "rank": _get_role(member),
            "revision": member.status[-1].revision if member.status else None,
            "raft_term": member.status[-1].raft_term if member.status else None,
            "version": member.status[-1].version if member.status else None,
            **{f"db_{name}_bytes": value for name, value in wire.to_dict(member.db_usage).items()},
            "filled_ratio": member.db_usage.filled_ratio,
            "used_ratio": member.db_usage.used_ratio,
            "complaint": format_db_advice(member.db_usage),
        }
        for finding, member in zip(diagnosis.members, facts, strict=True)
    ]
    code, next_step = get_diagnosis_exit_code(diagnosis), format_diagnosis_next_step(diagnosis, cluster, inventory)
    coverage = wire.to_dict(evaluate_coverage(diagnosis, facts))
    return render_json(
        diagnosis.cluster, code, next_step, cluster, members=members, causes=diagnosis.causes, **coverage
    )


def render_maintenance_plans(decisions: Sequence[RecoveryDecision]) -> Iterator[str]:
    for decision in decisions:
        yield from render_decision(decision)
        yield ""
    if len(decisions) > 1:
        yield from wrap_line("", "All members are diagnosed again before each plan.")
        yield ""


def format_preview_verdict(decision: RecoveryDecision) -> str:
    """Return the verdict for a decision that was not applied."""
    match decision:
        case RecoveryPlan():
            return "plan only, nothing was done"
        case RecoveryRefusal():
            return "refused, nothing was done"
        case NoActionNeeded(reasons=reason):
            return f"{reason}: nothing was done"


def format_confirm_command(subcommand: str, options: RecoveryOptions) -> str:
    """Return the command that applies the plan."""
    return " ".join(("stressor etcd", subcommand, *options.target_args, "--confirm", options.cluster))


def _get_role(member: MemberFacts) -> str:
    """Return the raft role that the member reports."""
    if not member.status:
        return "unknown"
    last = member.status[-1]
    if last.leader is None:
        return "no leader"
    return "leader" if last.leader == last.member_id else "learner" if last.is_learner else "follower"


def _format_revision(member: MemberFacts) -> str:
    if not member.status:
        return f"revision unknown{f': {member.problem}' if member.problem else ''}"
    last = member.status[-1]
    return f"revision {last.revision}, term {last.raft_term}, etcd {last.version}"
