"""Render the output of `stressor etcd` as 80-column text or as JSON. Standard library only (I6)."""

import json
import textwrap
from collections.abc import Iterator, Sequence
from typing import Any

from stressor import wire
from stressor.core.ladder import Decision, NotNeeded, Options, Plan, Refusal
from stressor.core.member import Diagnosis, MemberFacts
from stressor.core.room import Room, room_of, told
from stressor.report import diagnosis as diagnosed
from stressor.report.recovery import WIDTH, decision_lines

SCHEMA_VERSION = 1
_DEFRAG = "stressor etcd defrag"


def rooms(facts: Sequence[MemberFacts]) -> list[Room]:
    """Return each member's database usage from its latest scrape."""
    return [room_of(own.counters[-1] if own.counters else None) for own in facts]


def complaint(room: Room) -> str:
    """Return advice for a nearly full or fragmented database, or an empty string."""
    if room.full:
        return f"writes stop at the quota. Run stressor etcd compact and {_DEFRAG}, or raise the quota"
    return f"more than half of the db file is unused: {_DEFRAG}" if room.sparse else ""


def status_text(found: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None) -> str:
    """Render each member's database, then the verdict and the next step."""
    lines: list[str] = []
    for one, own, room in zip(found.members, facts, rooms(facts), strict=True):
        lines += wrapped("", f"{one.host}  {one.state}  {_rank(own)}")
        lines += wrapped("    ", told(room))
        lines += wrapped("    ", _place(own))
        lines += wrapped("    ! ", complaint(room)) if complaint(room) else []
    lines += ["", *wrapped("VERDICT ", str(found.cluster))]
    following = diagnosed.next_command(found, cluster)
    return "\n".join([*lines, *(wrapped("next    ", following) if following else [])]) + "\n"


def status_json(found: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None) -> str:
    code = diagnosed.exit_code(found)
    members = [
        {
            "host": one.host,
            "state": one.state,
            "rank": _rank(own),
            **_numbers(own),
            **{f"db_{name}_bytes": value for name, value in wire.to_dict(room).items()},
            "filled_ratio": room.filled_ratio,
            "used_ratio": room.used_ratio,
            "complaint": complaint(room),
        }
        for one, own, room in zip(found.members, facts, rooms(facts), strict=True)
    ]
    document = {
        **head(str(found.cluster), int(code), diagnosed.next_command(found, cluster), cluster),
        "members": members,
    }
    return json.dumps(document, indent=2) + "\n"


def head(verdict: str, code: int, next_command: str, cluster: str | None) -> dict[str, Any]:
    """Return the fields that every JSON document of `stressor etcd` starts with."""
    return {
        "schema_version": SCHEMA_VERSION,
        "verdict": verdict,
        "exit_code": code,
        "next_command": next_command,
        "cluster": cluster,
    }


def plans_text(decisions: Sequence[Decision]) -> Iterator[str]:
    for one in decisions:
        yield from decision_lines(one)
        yield ""
    if len(decisions) > 1:
        yield from wrapped("", "All members are diagnosed again before each plan.")
        yield ""


def shown(decision: Decision) -> str:
    """Return the verdict for a decision that was not applied."""
    match decision:
        case Plan():
            return "plan only, nothing was done"
        case Refusal():
            return "refused, nothing was done"
        case NotNeeded(why=why):
            return f"{why}: nothing was done"


def confirming(verb: str, options: Options) -> str:
    """Return the command that applies the plan."""
    return " ".join(("stressor etcd", verb, *options.aim, "--confirm", options.cluster))


def wrapped(start: str, line: str) -> list[str]:
    """Wrap `line` with a hanging indent after `prefix`. Terminal escape sequences in host output are removed."""
    plain = "".join(letter if letter.isprintable() else "?" for letter in line)
    parts = textwrap.wrap(plain, WIDTH - len(start)) or [""]
    return [(start if at == 0 else " " * len(start)) + part for at, part in enumerate(parts)]


def _rank(own: MemberFacts) -> str:
    """Return the raft role that the member reports."""
    if not own.status:
        return "unknown"
    last = own.status[-1]
    if last.leader is None:
        return "no leader"
    return "leader" if last.leader == last.member_id else "learner" if last.is_learner else "follower"


def _place(own: MemberFacts) -> str:
    if not own.status:
        return f"revision unknown{f': {own.problem}' if own.problem else ''}"
    last = own.status[-1]
    return f"revision {last.revision}, term {last.raft_term}, etcd {last.version}"


def _numbers(own: MemberFacts) -> dict[str, Any]:
    last = own.status[-1] if own.status else None
    return {
        "revision": None if last is None else last.revision,
        "raft_term": None if last is None else last.raft_term,
        "version": None if last is None else last.version,
    }
