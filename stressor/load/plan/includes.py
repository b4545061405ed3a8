"""Expand the includes of a phase file.

`{from: cpu.yaml}` under `phases` expands to all phases of that file. Sibling keys replace the same key in each of them.
Baseline, guard and recover come from the including suite. An include that sets its own load levels does not inherit a
`ramp`. An included file may include others.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from stressor.access.config.yaml_loader import (
    FileError,
    IncludeOrigin,
    YamlDocument,
    YamlPath,
    did_you_mean,
    raise_if_errors,
    read_yaml,
)
from stressor.load.plan.stages import STAGES_KEY, drop_stage_levels
from stressor.load.plan.suites import resolve_phase_file
from stressor.measure.registry import WORKLOADS_BY_KIND

INCLUDE_KEY, INCLUDE_FILTER_KEY = "from", "phases"
"""Keys of an include: the file, and the names of the phases to include."""
_PHASES_KEY = "phases"


def expand_includes(document: YamlDocument, including_paths: tuple[Path, ...] = ()) -> YamlDocument:
    """Expand includes, keeping each value's source file and line. Raises ConfigError for invalid YAML.

    `including_paths` are the files whose includes led to this one.
    """
    data = document.data
    items = data.get(_PHASES_KEY) if isinstance(data, dict) else None
    if not isinstance(data, dict) or not isinstance(items, list) or not any(map(_is_include, items)):
        return document
    expander = _IncludeExpander(document, (*including_paths, Path(document.path).resolve()))
    for location in document.lines:
        if location[:1] != (_PHASES_KEY,) or len(location) == 1:
            expander.lines[location] = document.lines[location]
    for index, item in enumerate(items):
        location = (_PHASES_KEY, index)
        if not isinstance(item, dict):
            expander.add_error(location, "a phase must be a mapping of names to values")
        elif _is_include(item):
            expander.include_phases(location, item)
        else:
            expander.add_phase(item, _get_lines_below(document, location), {})
    if not expander.phases:
        raise_if_errors(document.path, expander.errors)
    return YamlDocument(
        document.path,
        {**data, _PHASES_KEY: expander.phases},
        expander.lines,
        (*document.errors, *expander.errors),
        expander.origins,
    )


def _is_include(item: object) -> bool:
    return isinstance(item, dict) and INCLUDE_KEY in item


def _drop_superseded_keys(phase: Mapping[str, object], overrides: Mapping[str, object]) -> Mapping[str, object]:
    """Drop the included keys that would change the meaning of what the include writes."""
    dropped = {"ramp"} if has_own_levels(str(phase.get("kind")), overrides) else set()
    if overrides.get("ramp", False) not in (False, "off"):
        dropped.add("steps")
    if STAGES_KEY in overrides:
        dropped.add("deadline")
        if isinstance(params := phase.get("params"), dict):
            phase = {**phase, "params": drop_stage_levels(params)}
    return {key: value for key, value in phase.items() if key not in dropped}


def has_own_levels(kind: str, overrides: Mapping[str, object]) -> bool:
    """Return whether keys that change a phase of `kind` give it fixed levels, which replace its `ramp`."""
    workload = WORKLOADS_BY_KIND.get(kind)
    scale = None if workload is None else workload.scale
    params, placement = overrides.get("params"), overrides.get("placement")
    names = () if scale is None else (scale.param, *scale.other_params)
    return (
        "steps" in overrides
        or (isinstance(params, dict) and any(name in params for name in names))
        or (isinstance(placement, dict) and "turns" in placement)
    )


def _get_lines_below(document: YamlDocument, location: YamlPath) -> dict[YamlPath, int]:
    """Return the line numbers at and below `location`, keyed by relative location."""
    depth = len(location)
    return {subpath[depth:]: line for subpath, line in document.lines.items() if subpath[:depth] == location}


@dataclass(slots=True)
class _IncludeExpander:
    """Builds the expanded document phase by phase. `open_paths` are its file and those that include it."""

    document: YamlDocument
    open_paths: tuple[Path, ...]
    phases: list[object] = field(default_factory=list)
    lines: dict[YamlPath, int] = field(default_factory=dict)
    origins: dict[YamlPath, IncludeOrigin] = field(default_factory=dict)
    errors: list[FileError] = field(default_factory=list)

    def add_phase(
        self, phase: object, lines: Mapping[YamlPath, int], origins: Mapping[YamlPath, IncludeOrigin]
    ) -> None:
        """Append a phase. Locations are relative to it."""
        location = (_PHASES_KEY, len(self.phases))
        self.phases.append(phase)
        self.lines.update({(*location, *subpath): line for subpath, line in lines.items()})
        self.origins.update({(*location, *subpath): origin for subpath, origin in origins.items()})

    def include_phases(self, location: YamlPath, item: Mapping[str, object]) -> None:
        """Append the phases that `item` includes, with its overrides applied."""
        included = self._read_included_file((*location, INCLUDE_KEY), item[INCLUDE_KEY])
        if included is None:
            return
        self.errors += [FileError(error.line, error.message, error.path or included.path) for error in included.errors]
        overrides = {key: value for key, value in item.items() if key not in (INCLUDE_KEY, INCLUDE_FILTER_KEY)}
        override_lines = {
            subpath: n
            for subpath, n in _get_lines_below(self.document, location).items()
            if subpath[:1] and subpath[0] in overrides
        }
        origin = IncludeOrigin(
            included.path, f"{self.document.path}:{self.document.find_line((*location, INCLUDE_KEY))}"
        )
        for source_location, phase in self._select_phases(location, item.get(INCLUDE_FILTER_KEY), included):
            included_lines = {
                subpath: n
                for subpath, n in _get_lines_below(included, source_location).items()
                if not subpath or subpath[0] not in overrides
            }
            merged = {**_drop_superseded_keys(phase, overrides), **overrides}
            origins = {}
            for subpath in included_lines:
                inner = included.origins.get((*source_location, *subpath))
                origins[subpath] = origin if inner is None else IncludeOrigin(inner.path, origin.included_at)
            self.add_phase(merged, {**included_lines, **override_lines}, origins)

    def _read_included_file(self, location: YamlPath, name: object) -> YamlDocument | None:
        if not isinstance(name, str):
            self.add_error(location, f"`{INCLUDE_KEY}` must be the name of a phase file")
            return None
        path = resolve_phase_file(name, Path(self.document.path).parent)
        if not path.is_file():
            hint = did_you_mean(name, (candidate.name for candidate in path.parent.glob("*.yaml")))
            self.add_error(location, f"`{INCLUDE_KEY}`: file {path} not found{hint}")
            return None
        if path.resolve() in self.open_paths:
            self.add_error(location, f"`{INCLUDE_KEY}`: {path} would include itself: name another file")
            return None
        return expand_includes(read_yaml(path), self.open_paths)

    def _select_phases(
        self, location: YamlPath, requested: object, included: YamlDocument
    ) -> Iterator[tuple[YamlPath, dict[str, object]]]:
        """Yield the requested phases of the included file, or all of them by default."""
        phases = dict(self._iter_phases(included))
        names = {str(phase.get("name")): subpath for subpath, phase in phases.items()}
        if requested is None:
            yield from phases.items()
            return
        for index, name in enumerate(requested if isinstance(requested, list) else [requested]):
            if str(name) in names:
                yield names[str(name)], phases[names[str(name)]]
            else:
                hint = did_you_mean(str(name), names)
                self.add_error((*location, INCLUDE_FILTER_KEY, index), f"{included.path} has no phase `{name}`{hint}")

    def _iter_phases(self, included: YamlDocument) -> Iterator[tuple[YamlPath, dict[str, object]]]:
        """Yield the phases of the included file, whose own includes are expanded."""
        items = included.data.get(_PHASES_KEY) if isinstance(included.data, dict) else None
        if not isinstance(items, list) or not items:
            self.errors.append(FileError(1, "has no `phases` to include", included.path))
            return
        for index, phase in enumerate(items):
            location = (_PHASES_KEY, index)
            if isinstance(phase, dict):
                yield location, phase
            else:
                text = "a phase must be a mapping of names to values"
                self.errors.append(FileError(included.find_line(location), text, included.path))

    def add_error(self, location: YamlPath, message: str) -> None:
        self.errors.append(self.document.make_error(location, message))
