"""Render CPU profiles, their diffs and their collections as text and JSON."""

import shlex
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from stressor.base import wire
from stressor.base.common.table import render_table
from stressor.base.common.text import (
    RULE,
    WIDTH,
    escape_unprintable,
    format_command,
    format_item,
    format_row,
    format_seconds,
    format_timestamp,
    render_json_document,
    wrap_hanging,
)
from stressor.base.errors import ExitCode
from stressor.measure.profiling.diff import (
    MAX_DETECTION_LIMIT,
    MAX_RECORDED_DEPTH,
    FunctionChange,
    FunctionTime,
    ProfileScale,
    ProfileTotals,
    aggregate_by_function,
    apply_renames,
    detect_renames,
    drop_moved_work,
    find_changes,
    find_growth_path,
    find_unverifiable,
)
from stressor.measure.profiling.model import KubeComponent, ProfileCollection, ProfileRecording, RecordingState
from stressor.measure.profiling.pprof import CpuProfile, Stack, format_share, shorten_function_name

MAX_TABLE_ROWS = 15
MAX_SHRUNK_ROWS = 5
"""Rows reserved for functions that shrank, when others grew."""
_MAX_CALLERS = 4
_MAX_RENAMES = 4
_DIFF_HEADER = ("          cumulative        self", "CHANGE before  after before  after  FUNCTION")


@dataclass(frozen=True, slots=True)
class NamedProfile:
    """A profile with its file name and the profiled program (empty if unknown)."""

    name: str
    profile: CpuProfile
    program: str = ""


@dataclass(frozen=True, slots=True)
class ProfileDiff:
    """The differences between two profiles.

    `growth_path` is the call path of the top regression, or empty if nothing grew. `before` already uses the new names
    in `renamed`. `unverifiable` lists functions whose growth truncated stacks can explain.
    """

    before: NamedProfile
    after: NamedProfile
    scale: ProfileScale
    renamed: Mapping[str, str]
    changes: tuple[FunctionChange, ...]
    growth_path: Stack
    unverifiable: tuple[str, ...] = ()

    @property
    def grown(self) -> tuple[FunctionChange, ...]:
        return tuple(entry for entry in self.changes if entry.change > 0)

    @property
    def verdict(self) -> str:
        """`slower` if a function grew; `unknown` if samples are too few or truncation explains all growth; else
        `same`."""
        if self.growth_path:
            return "slower"
        return "unknown" if self.scale.detection_limit > MAX_DETECTION_LIMIT or self.unverifiable else "same"

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.INCONCLUSIVE if self.verdict == "unknown" else ExitCode.PASS


def diff_profiles(before: NamedProfile, after: NamedProfile, scale: ProfileScale) -> ProfileDiff:
    """Compare two profiles. Renames are detected only within one program."""
    same_program = before.program == after.program or not (before.program and after.program)
    names = detect_renames(before.profile, after.profile, scale) if same_program else {}
    old = apply_renames(before.profile, names)
    candidates = find_changes(old, after.profile, scale)
    excluded = dict.fromkeys(find_unverifiable(candidates, old, after.profile, scale))
    verified = drop_moved_work([entry for entry in candidates if entry not in excluded], old, after.profile, scale)
    unverifiable = tuple(entry.name for entry in excluded if entry.change > 0)
    grew = bool(verified) and verified[0].change > 0
    growth_path = find_growth_path(verified[0].name, old, after.profile, scale) if grew else ()
    return ProfileDiff(replace(before, profile=old), after, scale, names, verified, growth_path, unverifiable)


def format_heading(label: str, named: NamedProfile, totals: ProfileTotals, unit: str) -> str:
    """Describe a profile in one line: `before  a.gz: 24.9 % of a core, 750 samples in 30 s`."""
    usage = f"{format_share(totals.utilization)} % {unit}, {totals.samples:.0f} samples"
    duration = "" if named.profile.duration_ns is None else f" in {format_seconds(named.profile.duration_ns / 1e9)}"
    started_ns = named.profile.started_ns
    start = "" if started_ns is None else f", from {format_timestamp(started_ns / 1e9)}"
    return f"{label}{named.name}: {usage}{duration}{start}"


def render_profile_text(named: NamedProfile, scale: ProfileScale) -> str:
    """List the functions with the most self time."""
    available_ns = scale.after.available_ns
    lines = [*wrap_hanging(format_heading("", named, scale.after, scale.unit), 4), "", " SELF%   CUM%  FUNCTION"]
    for name, spent in _rank_functions(named.profile)[:MAX_TABLE_ROWS]:
        self_share, cumulative_share = (format_share(ns / available_ns) for ns in (spent.self_ns, spent.cumulative_ns))
        lines += _format_function_row(f"{self_share:>6}{cumulative_share:>7}", name)
    return "\n".join(lines) + "\n"


def render_profile_json(named: NamedProfile, scale: ProfileScale) -> str:
    """Like `render_profile_text`, with every function."""
    available_ns = scale.after.available_ns
    functions = [
        {"name": name, "self": spent.self_ns / available_ns, "cumulative": spent.cumulative_ns / available_ns}
        for name, spent in _rank_functions(named.profile)
    ]
    facts = {"shares": scale.unit, "profile": _serialize_profile(named, scale.after), "functions": functions}
    return render_json_document("pass", ExitCode.PASS, None, facts)


def _rank_functions(profile: CpuProfile) -> list[tuple[str, FunctionTime]]:
    functions = aggregate_by_function(profile.stacks).items()
    return sorted(functions, key=lambda entry: (-entry[1].self_ns, -entry[1].cumulative_ns))


def format_diff_headings(diff: ProfileDiff) -> list[str]:
    scale = diff.scale
    return [
        format_heading("before  ", diff.before, scale.before, scale.unit),
        format_heading("after   ", diff.after, scale.after, scale.unit),
    ]


def render_diff_text(diff: ProfileDiff, next_command: str | None) -> str:
    """List the changes, then the function to investigate first."""
    lines = [part for line in format_diff_headings(diff) for part in wrap_hanging(line, 8)]
    lines.append("")
    if diff.changes:
        lines += [*_DIFF_HEADER, *(line for entry in _select_changes(diff) for line in _format_change_row(entry)), ""]
    lines += _format_renames(diff.renamed)
    lines += _warn_if_programs_differ(diff)
    if diff.unverifiable and diff.growth_path:
        lines += [*wrap_hanging(f"NOTE  {_describe_truncation(diff)}", 6), ""]
    lines += format_diff_verdict(diff)
    if next_command is not None:
        lines += ["next:", format_command(next_command)]
    return "\n".join(lines) + "\n"


def _select_changes(diff: ProfileDiff) -> Sequence[FunctionChange]:
    shrunk = diff.changes[len(diff.grown) :]
    most_shrunk = shrunk[-MAX_SHRUNK_ROWS:] if diff.grown else shrunk[-MAX_TABLE_ROWS:]
    return (*diff.grown[: MAX_TABLE_ROWS - len(most_shrunk)], *most_shrunk)


def _format_change_row(entry: FunctionChange) -> list[str]:
    change = entry.cumulative_after - entry.cumulative_before
    signed = f"{'+' if change > 0 else ''}{format_share(change)}"
    shares = (entry.cumulative_before, entry.cumulative_after, entry.self_before, entry.self_after)
    return _format_function_row(f"{signed:>6}" + "".join(f"{format_share(share):>7}" for share in shares), entry.name)


def _format_function_row(columns: str, function: str) -> list[str]:
    """Format the numeric columns and the function name, which wraps in its column."""
    indent = " " * len(columns)
    parts = textwrap.wrap(escape_unprintable(shorten_function_name(function)), WIDTH - len(columns) - 2) or ["?"]
    return [f"{indent if index else columns}  {part}" for index, part in enumerate(parts)]


def _format_renames(names: Mapping[str, str]) -> Iterator[str]:
    """List the detected renames, because they are a guess."""
    if not names:
        return
    yield "Probably renamed, and not slower:"
    for old, new in list(names.items())[:_MAX_RENAMES]:
        yield from format_item(f"{old} -> {new}")
    if len(names) > _MAX_RENAMES:
        yield f"  and {len(names) - _MAX_RENAMES} more: see -o json"
    yield ""


def _warn_if_programs_differ(diff: ProfileDiff) -> Iterator[str]:
    """Warn if the programs differ: the user may have given the wrong file, or the binary was renamed."""
    before, after = diff.before.program, diff.after.program
    if before and after and before != after:
        note = f"NOTE  the programs differ ({before}, {after}): a function that one lacks is not a regression."
        yield from wrap_hanging(note, 6)
        yield ""


def _describe_truncation(diff: ProfileDiff) -> str:
    first, *others = diff.unverifiable
    names = f"{shorten_function_name(first)} and {len(others)} more" if others else shorten_function_name(first)
    return (
        f"stacks are truncated at {MAX_RECORDED_DEPTH} calls, which can explain the growth of "
        f"{names}. Compare the functions' own time with `stressor profile show`."
    )


def format_diff_verdict(diff: ProfileDiff) -> Iterator[str]:
    """Yield wrapped lines that name the function to investigate first, or say that none grew."""
    if not diff.growth_path:
        sides = diff.scale.before, diff.scale.after
        was, now = (format_share(side.utilization) for side in sides)
        if diff.unverifiable:
            yield from wrap_hanging(f"UNKNOWN: {_describe_truncation(diff)}", 4)
        elif diff.verdict == "unknown":
            counts = " and ".join(f"{side.samples:.0f}" for side in sides)
            limit = diff.scale.detection_limit
            sensitivity = f"A new function would need {100 * limit:.0f} % of the CPU time to be detected."
            yield from wrap_hanging(f"UNKNOWN: {counts} samples are too few. Record for longer.", 4)
            yield from wrap_hanging(sensitivity if limit < 1 else "No change could be detected.", 4)
        else:
            yield from wrap_hanging("No function grew by more than sampling noise or load explains.", 4)
        yield from wrap_hanging(f"The program used {was} % {diff.scale.unit}, then {now} %.", 4)
        return
    first = diff.changes[0]
    was = format_share(first.cumulative_before / diff.scale.before.utilization)
    now = format_share(first.cumulative_after / diff.scale.after.utilization)
    yield from wrap_hanging(f"LOOK FIRST at {first.name}", 4)
    yield from wrap_hanging(f"it uses {now} % of the program's CPU time, up from {was} %", 4)
    callers = diff.growth_path[-2 : -2 - _MAX_CALLERS : -1]
    if callers:
        yield from wrap_hanging(f"called by {', by '.join(map(shorten_function_name, callers))}", 4)


def render_diff_json(diff: ProfileDiff, next_command: str | None) -> str:
    """Like `render_diff_text`, with every changed function."""
    return render_json_document(diff.verdict, diff.exit_code, next_command, serialize_diff(diff))


def serialize_diff(diff: ProfileDiff) -> dict[str, Any]:
    return {
        "shares": diff.scale.unit,
        "before": _serialize_profile(diff.before, diff.scale.before),
        "after": _serialize_profile(diff.after, diff.scale.after),
        "look_first": diff.growth_path[-1] if diff.growth_path else None,
        "called_by": list(diff.growth_path[-2::-1]),
        "visible": diff.scale.detection_limit,
        "unverifiable": list(diff.unverifiable),
        "renamed": dict(diff.renamed),
        "functions": [wire.to_dict(entry) for entry in diff.changes],
    }


def _serialize_profile(named: NamedProfile, totals: ProfileTotals) -> dict[str, Any]:
    profile = named.profile
    return {
        "file": named.name,
        "program": named.program or None,
        "busy": totals.utilization,
        "samples": round(totals.samples),
        "duration_s": None if profile.duration_ns is None else profile.duration_ns / 1e9,
        "began_unix_s": None if profile.started_ns is None else profile.started_ns / 1e9,
    }


def build_svg_command(diff: ProfileDiff, *selection_args: str) -> str:
    """Build the command that draws the diff. `selection_args` select a component from two directories."""
    files = diff.before.name, diff.after.name
    cores = () if diff.scale.cores is None else ("--cores", *map(str, diff.scale.cores))
    return shlex.join(("stressor", "profile", "diff", *files, *selection_args, *cores, "--svg", "diff.svg"))


_COLLECTION_HEADER = ("COMPONENT", "HOST", "PROFILE")


def get_collection_exit_code(collection: ProfileCollection) -> ExitCode:
    """Return 6 (inconclusive) if a component lacks a profile."""
    return ExitCode.INCONCLUSIVE if collection.incomplete_components else ExitCode.PASS


def render_collection_text(collection: ProfileCollection, folder: Path | None, next_command: str | None) -> str:
    """List each component on each host, the reasons for missing profiles, and the directory."""
    recorded = [recording for recording in collection.recordings if recording.state is RecordingState.RECORDED]
    rows = [(item.component, item.host, _describe_recording(item)) for item in collection.recordings]
    lines = [*render_table(_COLLECTION_HEADER, rows)]
    summary = f"{len(recorded)} profiles of {collection.seconds} s each"
    if collection.incomplete_components:
        summary += f"; incomplete: {', '.join(collection.incomplete_components)}"
    lines += [RULE, *format_row("PROFILES", summary)]
    if folder is not None:
        # Not wrapped, so that it can be copied.
        lines.append(f"SAVED IN  {escape_unprintable(str(folder))}")
    if next_command is not None:
        lines += ["next:", format_command(next_command)]
    return "\n".join(lines) + "\n"


def render_collection_json(collection: ProfileCollection, folder: Path | None, next_command: str | None) -> str:
    verdict_name = "unknown" if collection.incomplete_components else "pass"
    facts = {"folder": None if folder is None else str(folder), **wire.to_dict(collection)}
    return render_json_document(verdict_name, get_collection_exit_code(collection), next_command, facts)


def _describe_recording(recording: ProfileRecording) -> str:
    match recording.state:
        case RecordingState.RECORDED:
            return recording.version or "recorded"
        case RecordingState.IDLE:
            return "idle: used no CPU time"
        case RecordingState.ABSENT:
            return f"not running: {recording.reason}"
        case RecordingState.MISSING:
            return f"MISSING: {recording.reason}" + (f" -> {recording.remedy}" if recording.remedy else "")


@dataclass(frozen=True, slots=True)
class ComponentComparison:
    """One component compared across two collections, with the profiles of `hosts` merged.

    `missing` are hosts without an expected profile in either collection. `versions` are empty if unknown. If one
    collection has no profile, `difference` is None and `reason` says which.
    """

    component: KubeComponent
    hosts: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    versions: tuple[str, str] = ("", "")
    difference: ProfileDiff | None = None
    reason: str = ""

    @property
    def is_slower(self) -> bool:
        return self.verdict == "slower"

    @property
    def verdict(self) -> str:
        """The verdict of the diff, except that `same` becomes `unknown` if a host is missing."""
        result = "unknown" if self.difference is None else self.difference.verdict
        return "unknown" if result == "same" and self.missing else result


def get_comparison_exit_code(comparisons: Sequence[ComponentComparison]) -> ExitCode:
    """Return 6 (inconclusive) if a component is unknown and no other one regressed."""
    return ExitCode.INCONCLUSIVE if _merge_comparison_verdicts(comparisons) == "unknown" else ExitCode.PASS


def _merge_comparison_verdicts(comparisons: Sequence[ComponentComparison]) -> str:
    """Return the worst verdict."""
    verdicts = {item.verdict for item in comparisons}
    return next(item for item in ("slower", "unknown", "same") if item in verdicts)


def render_comparison_text(
    before: ProfileCollection, after: ProfileCollection, comparisons: Sequence[ComponentComparison], next_command: str
) -> str:
    """List each component with its top regression, regressed components first."""
    lines = [*_format_collection_heading("before  ", before), *_format_collection_heading("after   ", after)]
    for comparison in sorted(comparisons, key=lambda comparison: not comparison.is_slower):
        lines += ["", *_format_component(comparison)]
    return "\n".join((*lines, "", "next:", format_command(next_command))) + "\n"


def _format_collection_heading(label: str, collection: ProfileCollection) -> list[str]:
    load = f", load of phase {collection.phase}" if collection.phase else ""
    return wrap_hanging(f"{label}{format_timestamp(collection.started_unix_s)}, {collection.seconds} s{load}", 8)


def _format_component(comparison: ComponentComparison) -> Iterator[str]:
    if comparison.difference is None:
        yield from wrap_hanging(comparison.reason, 4)
        return
    parts = [comparison.hosts[0] if len(comparison.hosts) == 1 else f"{len(comparison.hosts)} hosts"]
    old, new = comparison.versions
    if old or new:
        parts.append(new if old == new else f"{old or '?'} -> {new or '?'}")
    if comparison.is_slower:
        scale = comparison.difference.scale
        was, now = format_share(scale.before.utilization), format_share(scale.after.utilization)
        parts.append(f"{was} % {scale.unit}, then {now} %")
    if comparison.missing:
        parts.append(f"UNKNOWN: {', '.join(comparison.missing)}")
    yield from wrap_hanging(f"{comparison.component.upper()}  {'; '.join(parts)}", 4)
    yield from format_diff_verdict(comparison.difference)


def render_comparison_json(
    before: ProfileCollection, after: ProfileCollection, comparisons: Sequence[ComponentComparison], next_command: str
) -> str:
    """Like `render_comparison_text`, with every changed function."""
    facts = {
        "before_unix_s": before.started_unix_s,
        "after_unix_s": after.started_unix_s,
        "components": [_serialize_comparison(comparison) for comparison in comparisons],
    }
    return render_json_document(
        _merge_comparison_verdicts(comparisons), get_comparison_exit_code(comparisons), next_command, facts
    )


def _serialize_comparison(comparison: ComponentComparison) -> dict[str, object]:
    return {
        "component": comparison.component,
        "hosts": comparison.hosts,
        "missing": comparison.missing,
        "versions": comparison.versions,
        "why": comparison.reason,
        "difference": None if comparison.difference is None else serialize_diff(comparison.difference),
    }
