"""Render the output of `stressor etcd` as 80-column text or as JSON. Standard library only (I6)."""

import json
import textwrap
from collections.abc import Iterator, Sequence
from typing import Any

from stressor import wire
from stressor.etcd.diagnose import render as diagnose_render
from stressor.etcd.model import DbUsage, Diagnosis, MemberFacts, format_db_usage, get_db_usage
from stressor.etcd.recover.model import NoActionNeeded, RecoveryDecision, RecoveryOptions, RecoveryPlan, RecoveryRefusal
from stressor.etcd.recover.render import WIDTH, render_decision

SCHEMA_VERSION = 1
_DEFRAG = "stressor etcd defrag"


def list_db_usages(facts: Sequence[MemberFacts]) -> list[DbUsage]:
    """Return each member's database usage from its latest scrape."""
    return [get_db_usage(member.counters[-1] if member.counters else None) for member in facts]


def format_db_advice(usage: DbUsage) -> str:
    """Return advice for a nearly full or fragmented database, or an empty string."""
    if usage.is_nearly_full:
        return f"writes stop at the quota. Run stressor etcd compact and {_DEFRAG}, or raise the quota"
    return f"more than half of the db file is unused: {_DEFRAG}" if usage.is_fragmented else ""


def render_status_text(diagnosis: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None) -> str:
    """Render each member's database, then the verdict and the next step."""
    lines: list[str] = []
    for finding, member, usage in zip(diagnosis.members, facts, list_db_usages(facts), strict=True):
        lines += wrap_line("", f"{finding.host}  {finding.state}  {_get_role(member)}")
        lines += wrap_line("    ", format_db_usage(usage))
        lines += wrap_line("    ", _format_revision(member))
        lines += wrap_line("    ! ", format_db_advice(usage)) if format_db_advice(usage) else []
    lines += ["", *wrap_line("VERDICT ", str(diagnosis.cluster))]
    next_step = diagnose_render.format_diagnosis_next_step(diagnosis, cluster)
    return "\n".join([*lines, *(wrap_line("next    ", next_step) if next_step else [])]) + "\n"


def render_status_json(diagnosis: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None) -> str:
    code = diagnose_render.get_diagnosis_exit_code(diagnosis)
    members = [
        {
            "host": finding.host,
            "state": finding.state,
            "rank": _get_role(member),
            **_get_status_fields(member),
            **{f"db_{name}_bytes": value for name, value in wire.to_dict(usage).items()},
            "filled_ratio": usage.filled_ratio,
            "used_ratio": usage.used_ratio,
            "complaint": format_db_advice(usage),
        }
        for finding, member, usage in zip(diagnosis.members, facts, list_db_usages(facts), strict=True)
    ]
    document = {
        **build_json_header(
            str(diagnosis.cluster), int(code), diagnose_render.format_diagnosis_next_step(diagnosis, cluster), cluster
        ),
        "members": members,
    }
    return json.dumps(document, indent=2) + "\n"


def build_json_header(verdict: str, code: int, next_command: str, cluster: str | None) -> dict[str, Any]:
    """Return the fields that every JSON document of `stressor etcd` starts with."""
    return {
        "schema_version": SCHEMA_VERSION,
        "verdict": verdict,
        "exit_code": code,
        "next_command": next_command,
        "cluster": cluster,
    }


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


def wrap_line(prefix: str, line: str) -> list[str]:
    """Wrap `line` with a hanging indent after `prefix`. Terminal escape sequences in host output are removed."""
    plain = "".join(char if char.isprintable() else "?" for char in line)
    parts = textwrap.wrap(plain, WIDTH - len(prefix)) or [""]
    return [(prefix if index == 0 else " " * len(prefix)) + part for index, part in enumerate(parts)]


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


def _get_status_fields(member: MemberFacts) -> dict[str, Any]:
    last = member.status[-1] if member.status else None
    return {
        "revision": None if last is None else last.revision,
        "raft_term": None if last is None else last.raft_term,
        "version": None if last is None else last.version,
    }
