"""Includes: `{from: cpu.yaml}` under `phases` expands to all phases of that file. Sibling keys replace the same key in
each of them. Baseline, guard and recover come from the including suite."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from stressor.config.builtin_suites import resolve_phase_file
from stressor.config.yamlfile import (
    Document,
    Mistake,
    Origin,
    Place,
    did_you_mean,
    read_yaml,
    refuse,
)

FROM, ONLY = "from", "phases"
"""Keys of an include: the file, and the names of the phases to include."""
_ITEMS = "phases"


def expanded(document: Document) -> Document:
    """Expand includes, keeping each value's source file and line. Raises ConfigError for invalid YAML."""
    data = document.data
    items = data.get(_ITEMS) if isinstance(data, dict) else None
    if not isinstance(data, dict) or not isinstance(items, list) or not any(map(_takes, items)):
        return document
    suite = _Suite(document)
    for place in document.lines:
        if place[:1] != (_ITEMS,) or len(place) == 1:
            suite.lines[place] = document.lines[place]
    for index, item in enumerate(items):
        place = (_ITEMS, index)
        if not isinstance(item, dict):
            suite.wrong(place, "a phase must be a mapping of names to values")
        elif _takes(item):
            suite.take(place, item)
        else:
            suite.put(item, _below(document, place), {})
    if not suite.phases:
        refuse(document.path, suite.mistakes)
    return Document(
        document.path,
        {**data, _ITEMS: suite.phases},
        suite.lines,
        (*document.mistakes, *suite.mistakes),
        suite.origins,
    )


def _takes(item: object) -> bool:
    return isinstance(item, dict) and FROM in item


def _below(document: Document, place: Place) -> dict[Place, int]:
    """Return the line numbers at and below `location`, keyed by relative location."""
    depth = len(place)
    return {at[depth:]: line for at, line in document.lines.items() if at[:depth] == place}


@dataclass(slots=True)
class _Suite:
    """Builds the expanded document phase by phase."""

    document: Document
    phases: list[object] = field(default_factory=list)
    lines: dict[Place, int] = field(default_factory=dict)
    origins: dict[Place, Origin] = field(default_factory=dict)
    mistakes: list[Mistake] = field(default_factory=list)

    def put(self, phase: object, lines: Mapping[Place, int], origins: Mapping[Place, Origin]) -> None:
        """Append a phase. Locations are relative to it."""
        place = (_ITEMS, len(self.phases))
        self.phases.append(phase)
        self.lines.update({(*place, *at): line for at, line in lines.items()})
        self.origins.update({(*place, *at): origin for at, origin in origins.items()})

    def take(self, place: Place, item: Mapping[str, object]) -> None:
        """Append the phases that `item` includes, with its overrides applied."""
        other = self._open((*place, FROM), item[FROM])
        if other is None:
            return
        self.mistakes += [Mistake(one.line, one.message, other.path) for one in other.mistakes]
        own = {key: value for key, value in item.items() if key not in (FROM, ONLY)}
        own_lines = {at: n for at, n in _below(self.document, place).items() if at[:1] and at[0] in own}
        origin = Origin(other.path, f"{self.document.path}:{self.document.line((*place, FROM))}")
        for there, phase in self._chosen(place, item.get(ONLY), other):
            theirs = {at: n for at, n in _below(other, there).items() if not at or at[0] not in own}
            self.put({**phase, **own}, {**theirs, **own_lines}, dict.fromkeys(theirs, origin))

    def _open(self, place: Place, name: object) -> Document | None:
        if not isinstance(name, str):
            self.wrong(place, f"`{FROM}` must be the name of a phase file")
            return None
        path = resolve_phase_file(name, Path(self.document.path).parent)
        if not path.is_file():
            hint = did_you_mean(name, (one.name for one in path.parent.glob("*.yaml")))
            self.wrong(place, f"`{FROM}`: file {path} not found{hint}")
            return None
        return read_yaml(path)

    def _chosen(self, place: Place, wanted: object, other: Document) -> Iterator[tuple[Place, dict[str, object]]]:
        """Yield the requested phases of the included file, or all of them by default."""
        there = dict(self._phases(other))
        names = {str(phase.get("name")): at for at, phase in there.items()}
        if wanted is None:
            yield from there.items()
            return
        for index, name in enumerate(wanted if isinstance(wanted, list) else [wanted]):
            if str(name) in names:
                yield names[str(name)], there[names[str(name)]]
            else:
                hint = did_you_mean(str(name), names)
                self.wrong((*place, ONLY, index), f"{other.path} has no phase `{name}`{hint}")

    def _phases(self, other: Document) -> Iterator[tuple[Place, dict[str, object]]]:
        """Yield the phases defined in the included file. Nested includes are errors."""
        items = other.data.get(_ITEMS) if isinstance(other.data, dict) else None
        if not isinstance(items, list) or not items:
            self.mistakes.append(Mistake(1, "has no `phases` to include", other.path))
            return
        for index, phase in enumerate(items):
            place = (_ITEMS, index)
            if isinstance(phase, dict) and not _takes(phase):
                yield place, phase
            else:
                text = "nested includes are not supported: an included file must define its phases directly"
                self.mistakes.append(Mistake(other.line(place), text, other.path))

    def wrong(self, place: Place, message: str) -> None:
        self.mistakes.append(self.document.mistake(place, message))
