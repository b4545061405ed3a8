from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from stressor import wire
from stressor.common.text import (
    RULE,
    escape_to_ascii,
    format_row,
    format_timestamp,
    render_json_document,
    render_table,
    wrap_command,
    wrap_hanging,
)
from stressor.errors import ExitCode
from stressor.profiles.collection import ProfileCollection, ProfileRecording, RecordingState
from stressor.profiles.components import KubeComponent
from stressor.profiles.names import format_share
from stressor.report.profiles import ProfileDiff, format_diff_verdict, serialize_diff

_COLLECTION_HEADER = ("COMPONENT", "HOST", "PROFILE")


def get_collection_exit_code(collection: ProfileCollection) -> ExitCode:
    """Return 6 (inconclusive) if a component lacks a profile."""
    return ExitCode.INCONCLUSIVE if collection.incomplete_components else ExitCode.PASS


def render_collection_text(collection: ProfileCollection, folder: Path | None, next_command: str | None) -> str:
    """List each component on each host, the reasons for missing profiles, and the directory."""
    recorded = [recording for recording in collection.recordings if recording.state is RecordingState.RECORDED]
    lines = [
        *render_table(
            _COLLECTION_HEADER,
            [
                (recording.component, recording.host, _describe_recording(recording))
                for recording in collection.recordings
            ],
        )
    ]
    summary = f"{len(recorded)} profiles of {collection.seconds} s each"
    if collection.incomplete_components:
        summary += f"; incomplete: {', '.join(collection.incomplete_components)}"
    lines += [RULE, *format_row("PROFILES", summary)]
    if folder is not None:
        # Not wrapped, so that it can be copied.
        lines.append(f"SAVED IN  {escape_to_ascii(str(folder))}")
    if next_command is not None:
        lines += ["next:", *wrap_command(next_command)]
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
    return "\n".join((*lines, "", "next:", *wrap_command(next_command))) + "\n"


def _format_collection_heading(label: str, collection: ProfileCollection) -> list[str]:
    load = f", load of phase {collection.phase}" if collection.phase else ""
    return wrap_hanging(f"{label}{format_timestamp(collection.started_unix_s)}, {collection.seconds} s{load}", 8)


def _format_component(comparison: ComponentComparison) -> Iterator[str]:
    if comparison.difference is None:
        yield from wrap_hanging(comparison.reason, 4)
        return
    parts = [_describe_hosts(comparison.hosts)]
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


def _describe_hosts(hosts: Sequence[str]) -> str:
    return hosts[0] if len(hosts) == 1 else f"{len(hosts)} hosts"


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
