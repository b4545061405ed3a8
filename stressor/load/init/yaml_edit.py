"""Add entries to YAML text or turn them into comments, and keep every other comment and value. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import yaml

from stressor.access.config.yaml_loader import parse_yaml
from stressor.base.errors import ConfigError
from stressor.load.init.render import format_yaml_value

_INDENT = 2


def insert_entries(text: str, location: Sequence[str], entries: Mapping[str, object]) -> str | None:
    """Return `text` with the new `entries` below `location`, or None if its layout does not allow that.

    Missing parents are created.
    """
    expected = load_plain_data(text)
    if expected is None:
        return None
    for key, value in entries.items():
        expected = _add_value(expected, (*location, key), value)
    edited = _insert_text(text, location, entries)
    # The file is the operator's. An edit that changes anything but the new entries is never used.
    return edited if load_plain_data(edited) == expected else None


def load_plain_data(text: str) -> object:
    """Return the data that the inventory loader reads from `text`, or None if it is invalid or repeats a key."""
    try:
        document = parse_yaml("", text)
    except ConfigError:
        return None
    return None if document.errors else document.data


def detect_newline(text: str) -> str:
    return "\r\n" if "\r\n" in text else "\n"


def render_nested_entry(location: Sequence[str], value: object, indent: int = 0) -> list[str]:
    """Render `value` below the keys of `location`, in block style."""
    if not location:
        assert isinstance(value, Mapping)
        return [line for key, item in value.items() for line in render_nested_entry((key,), item, indent)]
    key_line = f"{' ' * indent}{format_yaml_value(location[0])}:"
    is_block = isinstance(value, Mapping) and bool(value)
    if len(location) == 1 and not is_block:
        return [f"{key_line} {format_yaml_value(value)}"]
    return [key_line, *render_nested_entry(location[1:], value, indent + _INDENT)]


def _insert_text(text: str, location: Sequence[str], entries: Mapping[str, object]) -> str:
    # Find the deepest parent that exists.
    parent_key: yaml.Node | None = None
    parent = yaml.compose(text, Loader=yaml.SafeLoader)
    assert parent is not None
    missing = list(location)
    while missing and (child := find_child(parent, missing[0])) is not None:
        parent_key, parent = child
        missing.pop(0)

    if isinstance(parent, yaml.MappingNode) and parent.flow_style:
        entry = format_yaml_value(_add_value(None, missing, entries)).removeprefix("{").removesuffix("}")
        after_brace = parent.start_mark.index + 1
        separator = ", " if parent.value else ""
        return f"{text[:after_brace]}{entry}{separator}{text[after_brace:]}"

    # The entry goes directly below its parent's key, so that no comment is separated from the line that it describes.
    if parent_key is None:
        position, indent = len(text), parent.start_mark.column
    elif isinstance(parent, yaml.MappingNode):
        position, indent = _find_next_line(text, parent_key), parent.start_mark.column
    else:
        position, indent = _find_next_line(text, parent_key), parent_key.start_mark.column + _INDENT
    newline = detect_newline(text)
    before, after = text[:position], text[position:]
    if not before.endswith("\n"):
        before += newline
    return before + newline.join(render_nested_entry(missing, entries, indent)) + newline + after


def find_child(node: yaml.Node, key: str) -> tuple[yaml.Node, yaml.Node] | None:
    if isinstance(node, yaml.MappingNode):
        for key_node, value_node in node.value:
            if key_node.value == key:
                return key_node, value_node
    return None


def _find_next_line(text: str, node: yaml.Node) -> int:
    line_end = text.find("\n", node.end_mark.index)
    return len(text) if line_end < 0 else line_end + 1


def _add_value(data: object, location: Sequence[str], value: object) -> object:
    if not location:
        return value
    mapping = data if isinstance(data, dict) else {}
    return {**mapping, location[0]: _add_value(mapping.get(location[0]), location[1:], value)}


@dataclass(frozen=True, order=True, slots=True)
class _Edit:
    """Replaces the characters from `start` up to `end`."""

    start: int
    end: int
    replacement: str


def comment_out_entries(text: str, locations: Sequence[Sequence[str]], mark: str) -> str | None:
    """Return `text` with the entries at `locations` as comments, or None if its layout does not allow that.

    Each of their lines begins with `# ` and `mark`. All locations must exist.
    """
    root = yaml.compose(text, Loader=yaml.SafeLoader)
    assert root is not None
    edits: list[_Edit] = []
    for location in locations:
        edits += _list_edits(text, root, location, f"# {mark} ")
    edited, position = "", 0
    for edit in sorted(edits):
        edited += text[position : edit.start] + edit.replacement
        position = max(position, edit.end)
    edited += text[position:]

    # The file is the operator's. An edit that changes anything but these entries is never used.
    expected, actual = load_plain_data(text), load_plain_data(edited)
    for location in locations:
        expected = _remove_value(expected, location)
    return edited if _replace_empty_mappings(actual) == _replace_empty_mappings(expected) else None


def _list_edits(text: str, root: yaml.Node, location: Sequence[str], prefix: str) -> list[_Edit]:
    parent = key = value = root
    for name in location:
        child = find_child(value, name)
        assert child is not None
        parent, (key, value) = value, child
    assert isinstance(parent, yaml.MappingNode)
    start, end = key.start_mark.index, _find_value_end(value)
    line_start = text.rfind("\n", 0, start) + 1

    if not parent.flow_style:
        lines = text[line_start:end].splitlines(keepends=True)
        indent = " " * key.start_mark.column
        comments = [f"{indent}{prefix}{line.removeprefix(indent)}" if line.strip() else line for line in lines]
        return [_Edit(line_start, end, "".join(comments))]

    # Within braces the entry shares its lines with others, so it moves to a comment above them.
    before_key = text[line_start:start]
    indent = " " * (len(before_key) - len(before_key.lstrip(" ")))
    comments = [f"{indent}{prefix}{line}{detect_newline(text)}" for line in text[start:end].splitlines()]
    rest = text[end:]
    if rest.lstrip().startswith(","):
        rest = rest.lstrip().removeprefix(",").removeprefix(" ")
    return [_Edit(line_start, line_start, "".join(comments)), _Edit(start, len(text) - len(rest), "")]


def _find_value_end(node: yaml.Node) -> int:
    """The end mark of a block collection lies behind the comments that follow it, which belong to the next entry."""
    while isinstance(node, yaml.CollectionNode) and not node.flow_style:
        last_item = node.value[-1]
        node = last_item[1] if isinstance(node, yaml.MappingNode) else last_item
    return int(node.end_mark.index)


def _remove_value(data: object, location: Sequence[str]) -> object:
    assert isinstance(data, dict)
    if len(location) == 1:
        return {key: value for key, value in data.items() if key != location[0]}
    return {**data, location[0]: _remove_value(data[location[0]], location[1:])}


def _replace_empty_mappings(data: object) -> object:
    """A block mapping that loses its last entry is read as null."""
    if not isinstance(data, dict):
        return data
    return {key: _replace_empty_mappings(value) for key, value in data.items()} or None
