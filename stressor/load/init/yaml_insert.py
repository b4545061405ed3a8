"""Add entries to YAML text, and keep every comment and value that it has. No I/O."""

from collections.abc import Mapping, Sequence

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
