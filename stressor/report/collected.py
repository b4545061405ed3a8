from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from stressor import wire
from stressor.errors import ExitCode
from stressor.profiles.collection import Collection, Recording, State
from stressor.profiles.components import Component
from stressor.profiles.names import percent
from stressor.report.document import document
from stressor.report.lines import RULE, ascii_only, command, folded, moment, row
from stressor.report.profiles import Difference, difference_facts, verdict
from stressor.report.table import table

_HEAD = ("COMPONENT", "HOST", "PROFILE")


def exit_code(found: Collection) -> ExitCode:
    """Return 6 (inconclusive) if a component lacks a profile."""
    return ExitCode.INCONCLUSIVE if found.lacking else ExitCode.PASS


def collected_text(found: Collection, folder: Path | None, following: str | None) -> str:
    """List each component on each host, the reasons for missing profiles, and the directory."""
    recorded = [one for one in found.recordings if one.state is State.RECORDED]
    lines = [*table(_HEAD, [(one.component, one.host, _said(one)) for one in found.recordings])]
    told = f"{len(recorded)} profiles of {found.seconds} s each"
    if found.lacking:
        told += f"; incomplete: {', '.join(found.lacking)}"
    lines += [RULE, *row("PROFILES", told)]
    if folder is not None:
        # Not wrapped, so that it can be copied.
        lines.append(f"SAVED IN  {ascii_only(str(folder))}")
    if following is not None:
        lines += ["next:", *command(following)]
    return "\n".join(lines) + "\n"


def collected_json(found: Collection, folder: Path | None, following: str | None) -> str:
    said = "unknown" if found.lacking else "pass"
    facts = {"folder": None if folder is None else str(folder), **wire.to_dict(found)}
    return document(said, exit_code(found), following, facts)


def _said(one: Recording) -> str:
    match one.state:
        case State.RECORDED:
            return one.version or "recorded"
        case State.IDLE:
            return "idle: used no CPU time"
        case State.ABSENT:
            return f"not running: {one.why}"
        case State.MISSING:
            return f"MISSING: {one.why}" + (f" -> {one.remedy}" if one.remedy else "")


@dataclass(frozen=True, slots=True)
class Compared:
    """One component compared across two collections, with the profiles of `hosts` merged.

    `missing` are hosts without an expected profile in either collection. `versions` are empty if unknown. If one
    collection has no profile, `difference` is None and `reason` says which.
    """

    component: Component
    hosts: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    versions: tuple[str, str] = ("", "")
    difference: Difference | None = None
    why: str = ""

    @property
    def slower(self) -> bool:
        return self.verdict == "slower"

    @property
    def verdict(self) -> str:
        """The verdict of the diff, except that `same` becomes `unknown` if a host is missing."""
        said = "unknown" if self.difference is None else self.difference.verdict
        return "unknown" if said == "same" and self.missing else said


def compared_code(found: Sequence[Compared]) -> ExitCode:
    """Return 6 (inconclusive) if a component is unknown and no other one regressed."""
    return ExitCode.INCONCLUSIVE if _verdict(found) == "unknown" else ExitCode.PASS


def _verdict(found: Sequence[Compared]) -> str:
    """Return the worst verdict."""
    said = {one.verdict for one in found}
    return next(one for one in ("slower", "unknown", "same") if one in said)


def compared_text(before: Collection, after: Collection, found: Sequence[Compared], following: str) -> str:
    """List each component with its top regression, regressed components first."""
    lines = [*_night("before  ", before), *_night("after   ", after)]
    for one in sorted(found, key=lambda one: not one.slower):
        lines += ["", *_component(one)]
    return "\n".join((*lines, "", "next:", *command(following))) + "\n"


def _night(label: str, one: Collection) -> list[str]:
    load = f", load of phase {one.phase}" if one.phase else ""
    return folded(f"{label}{moment(one.began_unix_s)}, {one.seconds} s{load}", 8)


def _component(one: Compared) -> Iterator[str]:
    if one.difference is None:
        yield from folded(one.why, 4)
        return
    words = [_count(one.hosts)]
    old, new = one.versions
    if old or new:
        words.append(new if old == new else f"{old or '?'} -> {new or '?'}")
    if one.slower:
        scale = one.difference.scale
        was, now = percent(scale.before.busy), percent(scale.after.busy)
        words.append(f"{was} % {scale.unit}, then {now} %")
    if one.missing:
        words.append(f"UNKNOWN: {', '.join(one.missing)}")
    yield from folded(f"{one.component.upper()}  {'; '.join(words)}", 4)
    yield from verdict(one.difference)


def _count(hosts: Sequence[str]) -> str:
    return hosts[0] if len(hosts) == 1 else f"{len(hosts)} hosts"


def compared_json(before: Collection, after: Collection, found: Sequence[Compared], following: str) -> str:
    """Like `render_comparison_text`, with every changed function."""
    facts = {
        "before_unix_s": before.began_unix_s,
        "after_unix_s": after.began_unix_s,
        "components": [_facts(one) for one in found],
    }
    return document(_verdict(found), compared_code(found), following, facts)


def _facts(one: Compared) -> dict[str, object]:
    return {
        "component": one.component,
        "hosts": one.hosts,
        "missing": one.missing,
        "versions": one.versions,
        "why": one.why,
        "difference": None if one.difference is None else difference_facts(one.difference),
    }
