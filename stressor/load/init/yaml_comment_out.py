"""Turn entries of YAML text into comments, and keep every other comment and value. No I/O."""

from collections.abc import Sequence
from dataclasses import dataclass

import yaml

from stressor.load.init.yaml_insert import detect_newline, find_child, load_plain_data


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
