"""Render a diagnosis as 80-column text or as JSON. Standard library only (I6)."""

import json
import re
import textwrap
from collections.abc import Iterator, Sequence
from typing import Any

from stressor import wire
from stressor.core import symptoms
from stressor.core.member import (
    ClusterState,
    Diagnosis,
    MemberFacts,
    MemberFinding,
    MemberState,
    Sign,
)
from stressor.core.member_ids import format_member_id
from stressor.errors import ExitCode

SCHEMA_VERSION = 1
WIDTH = 80
_EVIDENCE_LINES = 3
"""Maximum lines per item of evidence; log lines can be long."""
_SIGNS = {
    Sign.STOPPED: "all its threads are stopped (T)",
    Sign.DISK_WAIT: "it is blocked on disk I/O (D) and makes no progress",
    Sign.PIPE_WRITE: "its log pipe is full (pipe_write)",
    Sign.QUEUE_GROWS: "it accepts no connections (Recv-Q grows)",
    Sign.THREE_SILENCES: "three linearizable reads timed out",
}
_VERDICTS = {ExitCode.PASS: "pass", ExitCode.FAILED: "fail", ExitCode.INCONCLUSIVE: "unknown"}


def exit_code(found: Diagnosis) -> ExitCode:
    """Return PASS if the cluster is healthy, FAILED if a fault is known, and INCONCLUSIVE otherwise."""
    states = {one.state for one in found.members}
    if found.cluster is ClusterState.HEALTHY:
        return ExitCode.PASS
    known = states - {MemberState.HEALTHY, MemberState.UNKNOWN}
    has_fault = any(cause.is_fault for cause in found.cause_details)
    return ExitCode.FAILED if known or has_fault else ExitCode.INCONCLUSIVE


def next_command(found: Diagnosis, cluster: str | None) -> str:
    """Return the next step, with `--cluster` added to its commands."""
    return _named(found.next_command, cluster)


def _named(text: str, cluster: str | None) -> str:
    if cluster is None:
        return text
    # preflight takes its cluster from the inventory.
    return re.sub(r"\bstressor (?!preflight)(\w+)", rf"stressor \1 --cluster {cluster}", text)


def text(found: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None) -> str:
    """Render each member with its evidence, then the causes, the verdict and the next step."""
    lines: list[str] = []
    for one, own in zip(found.members, facts, strict=True):
        lines += [*_member(one, own), ""]
    for cause in found.causes:
        lines += _wrapped("cause   ", cause, max_lines=None)
    for note in (*_describe_pauses(found, facts), *_describe_hashes(facts)):
        lines += _wrapped("note    ", note, max_lines=None)
    many = "" if found.voters == 1 else "s"
    voters = "" if found.voters is None else f", {found.voters} voter{many}"
    lines.append(f"VERDICT {found.cluster}{voters}")
    following = next_command(found, cluster)
    lines += _wrapped("next    ", following, max_lines=None) if following else []
    return "\n".join(lines) + "\n"


def _describe_pauses(diagnosis: Diagnosis, facts: Sequence[MemberFacts]) -> Iterator[str]:
    """Name the serving members that the quorum cannot spare."""
    hosts_by_reason: dict[str, list[str]] = {}
    for member in filter(symptoms.linearizable_answers, facts):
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


def _member(one: MemberFinding, own: MemberFacts) -> Iterator[str]:
    distro = "" if own.distro is None else f"  ({own.distro})"
    yield f"{_plain(one.host)}  {one.state}{distro}"[:WIDTH]
    for line in one.evidence:
        yield from _wrapped("    ", line)
    for line in one.excluded:
        yield from _wrapped("    not ", line)
    if one.signs:
        yield from _wrapped("    safe to kill: ", ", ".join(_SIGNS[sign] for sign in one.signs))
    if own.problem and own.problem not in one.evidence:
        yield from _wrapped("    incomplete data: ", own.problem)


def _wrapped(head: str, line: str, max_lines: int | None = _EVIDENCE_LINES) -> list[str]:
    """Wrap `line` with a hanging indent after `prefix`. Text beyond `max_lines` is cut."""
    room = textwrap.wrap(
        _plain(line),
        WIDTH - len(head),
        max_lines=max_lines,
        placeholder=" ...",
        break_on_hyphens=False,
    )
    return [(head if at == 0 else " " * len(head)) + part for at, part in enumerate(room)]


def _plain(line: str) -> str:
    """Replace non-printable characters: host output may contain terminal escape sequences."""
    return "".join(letter if letter.isprintable() else "?" for letter in line)


def as_json(found: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None, took_s: float) -> str:
    """Render the verdict, each member's finding and its facts as one JSON object."""
    code = exit_code(found)
    document = {
        "schema_version": SCHEMA_VERSION,
        "verdict": _VERDICTS[code],
        "exit_code": int(code),
        "next_command": next_command(found, cluster),
        "cluster": cluster,
        "state": found.cluster,
        "voters": found.voters,
        "causes": found.causes,
        "cause_details": [
            {
                **_add_hex_ids(wire.to_dict(cause)),
                "next_step": _named(cause.next_step, cluster),
                "is_fault": cause.is_fault,
            }
            for cause in found.cause_details
        ],
        "hashes_compared": not symptoms.find_uncompared_hosts(facts),
        "took_s": round(took_s, 3),
        "members": [
            {
                **wire.to_dict(one),
                "next_command": _named(one.next_command, cluster),
                "can_restart_help": found.can_restart_help(one.host),
                "may_pause": found.get_pause_check(one.host).is_safe,
                "facts": _add_hex_ids(_facts(own)),
            }
            for one, own in zip(found.members, facts, strict=True)
        ],
    }
    return json.dumps(document, indent=2) + "\n"


def _facts(own: MemberFacts) -> Any:
    """Serialize member facts without command lines, which may contain secrets, and without histograms."""
    return _without(wire.to_dict(own), frozenset({"argv", "fsync_buckets"}))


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


def _without(value: Any, names: frozenset[str]) -> Any:
    if isinstance(value, dict):
        return {k: _without(v, names) for k, v in value.items() if k not in names}
    if isinstance(value, list | tuple):
        return [_without(one, names) for one in value]
    return value
