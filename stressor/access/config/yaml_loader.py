"""Load a YAML file as plain data with line numbers, so that errors can be reported as `file:line`.

Anchors, merge keys and multiple documents are rejected. Tagged values (`!vault`) become `TaggedValue`.
"""

import difflib
import re
import sys
import unicodedata
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from stressor.base.common import parse_limits, userfile
from stressor.base.errors import ConfigError

YamlPath = tuple[str | int, ...]
_PLAIN_TAGS = frozenset(f"tag:yaml.org,2002:{name}" for name in ("int", "float", "bool", "null"))
_TEXT_TAGS = frozenset(f"tag:yaml.org,2002:{name}" for name in ("str", "timestamp", "value"))
_GLUED_VALUE = re.compile(r"(?<=[:=/]).+", re.DOTALL)
_TOKEN_LIKE = re.compile(r"[A-Za-z0-9]{17}|(\d\D*){4}")
"""A longer word, or more digits, than a name has."""
_UNUSUAL_SPACE = re.compile(r"[\xa0\u2000-\u200b\u202f\u205f\u3000\ufeff]")
"""Web pages and word processors insert these. They are invisible, and YAML reads them as letters."""
_SWALLOWED_SYNTAX = re.compile(rf"(?:-|[\w.-]+:)?({_UNUSUAL_SPACE.pattern})")
"""The start of unquoted text that was meant as indentation, a list item or a key."""
_QUOTED_OR_COMMENT = re.compile(r"""\"[^"]*"|'[^']*'|(?<!\S)#.*""")


@dataclass(frozen=True, slots=True)
class TaggedValue:
    """A value with a custom tag, such as an Ansible vault, that stressor cannot read."""

    tag: str


@dataclass(frozen=True, slots=True)
class FileError:
    """A validation error. `line` is 1-based, or 0 if unknown. `path` is set if it is in another file."""

    line: int
    message: str
    path: str = ""


@dataclass(frozen=True, slots=True)
class IncludeOrigin:
    """The source of included content: the file `path`, included at `included_at` ("suite.yaml:5")."""

    path: str
    included_at: str


@dataclass(frozen=True, slots=True)
class YamlDocument:
    """Parsed YAML data with line numbers. `origins` holds the locations included from other files.

    `options` holds the command-line option that set the value at a location.
    """

    path: str
    data: object
    lines: Mapping[YamlPath, int]
    errors: tuple[FileError, ...] = ()
    origins: Mapping[YamlPath, IncludeOrigin] = field(default_factory=dict)
    options: Mapping[YamlPath, str] = field(default_factory=dict)

    def find_line(self, location: YamlPath) -> int:
        """Return the line of `location`, or of its nearest ancestor."""
        return self.lines.get(self._find_nearest_location(location), 1)

    def make_error(self, location: YamlPath, message: str) -> FileError:
        """Build an error at `location`, naming the option or the including file if there is one."""
        if option := find_option(self.options, location):
            return FileError(0, message, option)
        # An option can also invalidate another key of the same list item, such as a phase.
        related = [option for changed, option in self.options.items() if changed[:2] == location[:2]]
        if related:
            message += f"; with {' '.join(dict.fromkeys(related))}"
        origin = self.origins.get(self._find_nearest_location(location))
        if origin is None:
            return FileError(self.find_line(location), message)
        return FileError(self.find_line(location), f"{message}; included from {origin.included_at}", origin.path)

    def describe_location(self, location: YamlPath) -> str:
        origin = self.origins.get(self._find_nearest_location(location))
        line = self.find_line(location)
        return f"on line {line}" if origin is None else f"in {origin.path}:{line}"

    def _find_nearest_location(self, location: YamlPath) -> YamlPath:
        while location and location not in self.lines:
            location = location[:-1]
        return location

    def find_tagged_values(self) -> Iterator[tuple[YamlPath, TaggedValue]]:
        yield from _walk_tagged_values(self.data, ())


def find_option(options: Mapping[YamlPath, str], location: YamlPath) -> str | None:
    """Return the option that set `location` or its nearest ancestor."""
    while location and location not in options:
        location = location[:-1]
    return options.get(location)


def raise_if_errors(path: str, errors: Iterable[FileError]) -> None:
    """Raise ConfigError with the distinct errors, sorted by line, those of other files last."""
    unique = sorted(set(errors), key=lambda error: (error.path, error.line, error.message))
    if unique:
        lines = (f"{error.path or path}{f':{error.line}' if error.line else ''}: {error.message}" for error in unique)
        raise ConfigError(tuple(lines))


def did_you_mean(word: str, candidates: Iterable[str]) -> str:
    """Return ` (did you mean X?)` for the closest candidate, or an empty string."""
    matches = difflib.get_close_matches(word, sorted(candidates), n=1, cutoff=0.6)
    return f" (did you mean `{matches[0]}`?)" if matches else ""


def mask_key(key: str) -> str:
    """Return a key for a message. It may hold a secret: YAML reads `{url:https://...}` and `{TOKEN}` as one key."""
    name = _GLUED_VALUE.sub("...", key)
    return "..." if _TOKEN_LIKE.search(name) else name


def read_yaml(path: Path) -> YamlDocument:
    """Load a file. Raises ConfigError if it is missing, invalid or empty."""
    return parse_yaml(str(path), userfile.load_text(path))


def parse_yaml(display_path: str, text: str) -> YamlDocument:
    """Parse `text` like `read_yaml`. Errors are reported against `display_path`."""
    parse_limits.check_yaml(display_path, text)
    try:
        if "*" in text:
            _reject_aliases(display_path, text)
        # The Python parser takes ten times as long, but accepts a few more documents and describes errors better.
        root = parse_limits.compose_yaml(text) or yaml.compose(text, Loader=yaml.SafeLoader)
    except yaml.YAMLError as error:
        raise ConfigError((_describe_syntax_error(display_path, text, error),)) from error
    if root is None:
        raise ConfigError((f"{display_path}:1: the file is empty",))
    converter = _NodeConverter()
    data = converter.convert_node(root, ())
    return YamlDocument(display_path, data, converter.lines, tuple(converter.errors))


def _reject_aliases(path: str, text: str) -> None:
    raise_if_errors(
        path,
        (
            FileError(_get_mark_line(event.start_mark), f"alias `*{event.anchor}` is not supported: repeat the value")
            for event in yaml.parse(text, Loader=yaml.SafeLoader)
            if isinstance(event, yaml.AliasEvent)
        ),
    )


def _get_mark_line(mark: object) -> int:
    line = getattr(mark, "line", 0)
    return line + 1 if isinstance(line, int) else 1


def suggest_syntax_fix(text: str, line: int) -> str:
    """Return a hint for a syntax error that is hard to see, without quoting file content."""
    cause = _find_hidden_cause(text, line)
    return "" if cause is None else f" ({cause.message})"


def _find_hidden_cause(text: str, error_line: int) -> FileError | None:
    """Search upwards, because the parser may notice an error many lines after its cause."""
    lines = text.splitlines()[:error_line]
    for number in range(len(lines), 0, -1):
        content = lines[number - 1]
        # Further up, a fence or a tab is part of a valid block of text.
        is_near = number >= error_line - 1
        if is_near and content.startswith("```"):
            return FileError(number, f"line {number} is a Markdown code fence: remove it")
        if is_near and content.lstrip(" ").startswith("\t"):
            return FileError(number, f"line {number} is indented with a tab: use spaces")
        syntax = _QUOTED_OR_COMMENT.sub(lambda match: " " * len(match[0]), content)
        if space := _UNUSUAL_SPACE.search(syntax):
            return FileError(number, _describe_unusual_space(space[0], number, space.start() + 1))
    return None


def _describe_unusual_space(character: str, line: int, column: int) -> str:
    name = f"{unicodedata.name(character).lower()} (U+{ord(character):04X})"
    return f"line {line} has a {name} in column {column}: replace it with a space, or remove it"


def _describe_syntax_error(path: str, text: str, error: yaml.YAMLError) -> str:
    if isinstance(error, yaml.reader.ReaderError):
        lines = f"{text[: error.position]}?".splitlines()
        problem = f"the character U+{ord(text[error.position]):04X} in column {len(lines[-1])} is not allowed"
        return f"{path}:{len(lines)}: not valid YAML: {problem}: remove it, or save the file as UTF-8"
    if not isinstance(error, yaml.MarkedYAMLError):
        return f"{path}:1: not valid YAML: cannot be parsed"
    line = _get_mark_line(error.problem_mark or error.context_mark)
    if isinstance(error, yaml.composer.ComposerError):
        # Its two fields are halves of one sentence, about a second `---` or a repeated anchor.
        return f"{path}:{line}: not valid YAML: {error.context}, {error.problem}: remove it"
    problem = error.problem or error.context or "cannot be parsed"
    if cause := _find_hidden_cause(text, line):
        return f"{path}:{cause.line}: not valid YAML: {cause.message} (the parser stopped on line {line}: {problem})"
    return f"{path}:{line}: not valid YAML: {problem}"


def _walk_tagged_values(value: object, location: YamlPath) -> Iterator[tuple[YamlPath, TaggedValue]]:
    if isinstance(value, TaggedValue):
        yield location, value
    elif isinstance(value, dict):
        for key, inner in value.items():
            yield from _walk_tagged_values(inner, (*location, key))
    elif isinstance(value, list):
        for index, inner in enumerate(value):
            yield from _walk_tagged_values(inner, (*location, index))


@dataclass(slots=True)
class _NodeConverter:
    """Converts a YAML node tree to plain data, collecting line numbers and errors."""

    lines: dict[YamlPath, int] = field(default_factory=dict)
    errors: list[FileError] = field(default_factory=list)

    def convert_node(self, node: yaml.Node, location: YamlPath) -> object:
        self.lines.setdefault(location, node.start_mark.line + 1)
        if isinstance(node, yaml.ScalarNode):
            return self._convert_scalar(node)
        if not node.tag.startswith("tag:yaml.org,2002:"):
            return TaggedValue(node.tag)
        if isinstance(node, yaml.SequenceNode):
            return [self.convert_node(item, (*location, index)) for index, item in enumerate(node.value)]
        return self._convert_mapping(node, location)

    def _convert_scalar(self, node: yaml.ScalarNode) -> object:
        self._check_spaces(node)
        if node.tag in _TEXT_TAGS:
            # JSON writes an emoji as two escapes, which YAML's parser leaves apart.
            return node.value.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")
        if node.tag not in _PLAIN_TAGS:
            return TaggedValue(node.tag)
        try:
            value = yaml.SafeLoader("").construct_object(node)
        except LookupError, ValueError:
            self._add_error(node, f"`{node.value}` is not a valid YAML value")
            return None
        # Such a number overflows in any calculation, and Python may refuse to print it.
        if isinstance(value, int) and abs(value) > sys.float_info.max:
            self._add_error(node, f"the number `{node.value[:20]}...` is too large: the limit is 308 digits")
            return None
        return value

    def _convert_mapping(self, node: yaml.Node, location: YamlPath) -> dict[str, object]:
        data: dict[str, object] = {}
        for key_node, value_node in node.value:
            if not isinstance(key_node, yaml.ScalarNode) or key_node.value == "<<":
                self._add_error(key_node, "merge keys and non-text keys are not supported")
            elif key_node.value in data:
                first = self.lines[(*location, key_node.value)]
                self._add_error(key_node, f"duplicate key `{key_node.value}` (first on line {first})")
            else:
                self._check_spaces(key_node)
                self.lines[(*location, key_node.value)] = key_node.start_mark.line + 1
                data[key_node.value] = self.convert_node(value_node, (*location, key_node.value))
        return data

    def _check_spaces(self, node: yaml.ScalarNode) -> None:
        """A key that is indented with no-break spaces is valid YAML, but has another name and another parent."""
        if not node.style and (match := _SWALLOWED_SYNTAX.match(node.value)):
            line, column = node.start_mark.line + 1, node.start_mark.column + match.end()
            self._add_error(node, _describe_unusual_space(match[1], line, column))

    def _add_error(self, node: yaml.Node, message: str) -> None:
        self.errors.append(FileError(node.start_mark.line + 1, message))
