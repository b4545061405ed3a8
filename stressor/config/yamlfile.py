"""Load a YAML file as plain data with line numbers, so that errors can be reported as `file:line`.

Anchors, merge keys and multiple documents are rejected. Tagged values (`!vault`) become `TaggedValue`.
"""

import difflib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from stressor import userfile
from stressor.errors import ConfigError

Place = tuple[str | int, ...]
_PLAIN_TAGS = frozenset(f"tag:yaml.org,2002:{name}" for name in ("int", "float", "bool", "null"))
_TEXT_TAGS = frozenset(f"tag:yaml.org,2002:{name}" for name in ("str", "timestamp", "value"))


@dataclass(frozen=True, slots=True)
class Opaque:
    """A value with a custom tag, such as an Ansible vault, that stressor cannot read."""

    tag: str


@dataclass(frozen=True, slots=True)
class Mistake:
    """A validation error. `line` is 1-based, or 0 if unknown. `path` is set if it is in another file."""

    line: int
    message: str
    path: str = ""


@dataclass(frozen=True, slots=True)
class Origin:
    """The source of included content: the file `path`, included at `included_at` ("suite.yaml:5")."""

    path: str
    taker: str


@dataclass(frozen=True, slots=True)
class Document:
    """Parsed YAML data with line numbers. `origins` holds the locations included from other files."""

    path: str
    data: object
    lines: Mapping[Place, int]
    mistakes: tuple[Mistake, ...] = ()
    origins: Mapping[Place, Origin] = field(default_factory=dict)

    def line(self, place: Place) -> int:
        """Return the line of `location`, or of its nearest ancestor."""
        return self.lines.get(self._written(place), 1)

    def mistake(self, place: Place, message: str) -> Mistake:
        """Build an error at `location`, naming the including file if there is one."""
        origin = self.origins.get(self._written(place))
        if origin is None:
            return Mistake(self.line(place), message)
        return Mistake(self.line(place), f"{message}; included from {origin.taker}", origin.path)

    def where(self, place: Place) -> str:
        origin = self.origins.get(self._written(place))
        line = self.line(place)
        return f"on line {line}" if origin is None else f"in {origin.path}:{line}"

    def _written(self, place: Place) -> Place:
        while place and place not in self.lines:
            place = place[:-1]
        return place

    def opaque(self) -> Iterator[tuple[Place, Opaque]]:
        yield from _opaque_in(self.data, ())


def refuse(path: str, mistakes: Iterable[Mistake]) -> None:
    """Raise ConfigError with the distinct errors, sorted by line, those of other files last."""
    told = sorted(set(mistakes), key=lambda one: (one.path, one.line, one.message))
    if told:
        lines = (f"{one.path or path}{_colon(one.line)}: {one.message}" for one in told)
        raise ConfigError(tuple(lines))


def _colon(line: int) -> str:
    return f":{line}" if line else ""


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Return ` (did you mean X?)` for the closest candidate, or an empty string."""
    near = difflib.get_close_matches(word, sorted(known), n=1, cutoff=0.6)
    return f" (did you mean `{near[0]}`?)" if near else ""


def read_yaml(path: Path) -> Document:
    """Load a file. Raises ConfigError if it is missing, invalid or empty."""
    return parse_yaml(str(path), userfile.load_text(path))


def parse_yaml(shown: str, text: str) -> Document:
    """Parse `text` like `read_yaml`. Errors are reported against `display_path`."""
    userfile.check_yaml(shown, text)
    try:
        if "*" in text:
            _refuse_aliases(shown, text)
        root = yaml.compose(text, Loader=yaml.SafeLoader)
    except yaml.YAMLError as error:
        raise ConfigError((_syntax_mistake(shown, text, error),)) from error
    if root is None:
        raise ConfigError((f"{shown}:1: the file is empty",))
    reading = _Reading()
    data = reading.value(root, ())
    return Document(shown, data, reading.lines, tuple(reading.mistakes))


def _refuse_aliases(path: str, text: str) -> None:
    refuse(
        path,
        (
            Mistake(_line(event.start_mark), f"alias `*{event.anchor}` is not supported: repeat the value")
            for event in yaml.parse(text, Loader=yaml.SafeLoader)
            if isinstance(event, yaml.AliasEvent)
        ),
    )


def _line(mark: object) -> int:
    line = getattr(mark, "line", 0)
    return line + 1 if isinstance(line, int) else 1


def suggest_syntax_fix(text: str, line: int) -> str:
    """Return a hint for a syntax error that is hard to see, without quoting file content."""
    lines = text.splitlines()[max(0, line - 2) : line]
    for number, content in reversed(list(enumerate(lines, start=max(1, line - 1)))):
        if content.startswith("```"):
            return f" (line {number} is a Markdown code fence: remove it)"
        if "\xa0" in content:
            return f" (line {number} has a no-break space: replace it with a space)"
        if content.lstrip(" ").startswith("\t"):
            return f" (line {number} is indented with a tab: use spaces)"
    return ""


def _syntax_mistake(path: str, text: str, error: yaml.YAMLError) -> str:
    if isinstance(error, yaml.MarkedYAMLError):
        line = _line(error.problem_mark or error.context_mark)
        what = error.problem or error.context or "cannot be parsed"
        return f"{path}:{line}: not valid YAML: {what}{suggest_syntax_fix(text, line)}"
    position = getattr(error, "position", 0)
    line = text.count("\n", 0, position if isinstance(position, int) else 0) + 1
    return f"{path}:{line}: not valid YAML: {getattr(error, 'reason', 'cannot be parsed')}"


def _opaque_in(value: object, place: Place) -> Iterator[tuple[Place, Opaque]]:
    if isinstance(value, Opaque):
        yield place, value
    elif isinstance(value, dict):
        for key, inner in value.items():
            yield from _opaque_in(inner, (*place, key))
    elif isinstance(value, list):
        for index, inner in enumerate(value):
            yield from _opaque_in(inner, (*place, index))


@dataclass(slots=True)
class _Reading:
    """Converts a YAML node tree to plain data, collecting line numbers and errors."""

    lines: dict[Place, int] = field(default_factory=dict)
    mistakes: list[Mistake] = field(default_factory=list)

    def value(self, node: yaml.Node, place: Place) -> object:
        self.lines.setdefault(place, node.start_mark.line + 1)
        if isinstance(node, yaml.ScalarNode):
            return self._scalar(node)
        if not node.tag.startswith("tag:yaml.org,2002:"):
            return Opaque(node.tag)
        if isinstance(node, yaml.SequenceNode):
            return [self.value(item, (*place, index)) for index, item in enumerate(node.value)]
        return self._mapping(node, place)

    def _scalar(self, node: yaml.ScalarNode) -> object:
        if node.tag in _TEXT_TAGS:
            return node.value
        if node.tag not in _PLAIN_TAGS:
            return Opaque(node.tag)
        try:
            return yaml.SafeLoader("").construct_object(node)
        except (LookupError, ValueError):
            self._mistake(node, f"`{node.value}` is not a valid YAML value")
            return None

    def _mapping(self, node: yaml.Node, place: Place) -> dict[str, object]:
        data: dict[str, object] = {}
        for key_node, value_node in node.value:
            if not isinstance(key_node, yaml.ScalarNode) or key_node.value == "<<":
                self._mistake(key_node, "merge keys and non-text keys are not supported")
            elif key_node.value in data:
                first = self.lines[(*place, key_node.value)]
                self._mistake(key_node, f"duplicate key `{key_node.value}` (first on line {first})")
            else:
                self.lines[(*place, key_node.value)] = key_node.start_mark.line + 1
                data[key_node.value] = self.value(value_node, (*place, key_node.value))
        return data

    def _mistake(self, node: yaml.Node, message: str) -> None:
        self.mistakes.append(Mistake(node.start_mark.line + 1, message))
