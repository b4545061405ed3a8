"""Add one entry to YAML text, and keep every comment and value that it has. No I/O."""

from collections.abc import Mapping, Sequence

import yaml

from stressor.init.render import format_yaml_value

_INDENT = 2


def insert_entry(text: str, location: Sequence[str], value: object) -> str | None:
    """Return `text` with `value` at the new `location`, or None if its layout does not allow that.

    Missing parents are created.
    """
    try:
        edited = _insert_text(text, location, value)
        # The file is the operator's. An edit that changes anything but the new entry is never used.
        is_exact = edited is not None and yaml.safe_load(edited) == _add_value(yaml.safe_load(text), location, value)
    except yaml.YAMLError:
        return None
    return edited if is_exact else None


def render_nested_entry(location: Sequence[str], value: object, indent: int = 0) -> list[str]:
    """Render `value` below the keys of `location`, in block style."""
    if not location:
        assert isinstance(value, Mapping)
        return [line for key, item in value.items() for line in render_nested_entry((key,), item, indent)]
    key_line = f"{' ' * indent}{format_yaml_value(location[0])}:"
    if len(location) == 1 and not isinstance(value, Mapping):
        return [f"{key_line} {format_yaml_value(value)}"]
    return [key_line, *render_nested_entry(location[1:], value, indent + _INDENT)]


def _insert_text(text: str, location: Sequence[str], value: object) -> str | None:
    # Find the deepest parent that exists.
    parent_key: yaml.Node | None = None
    parent: yaml.Node | None = yaml.compose(text, Loader=yaml.SafeLoader)
    if parent is None:
        return None
    missing = list(location)
    while missing and (child := _find_child(parent, missing[0])) is not None:
        parent_key, parent = child
        missing.pop(0)
    if not missing:
        return None

    if isinstance(parent, yaml.MappingNode) and parent.flow_style:
        entry = format_yaml_value(_add_value(None, missing, value)).removeprefix("{").removesuffix("}")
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
    newline = "\r\n" if "\r\n" in text else "\n"
    before, after = text[:position], text[position:]
    if not before.endswith("\n"):
        before += newline
    return before + newline.join(render_nested_entry(missing, value, indent)) + newline + after


def _find_child(node: yaml.Node, key: str) -> tuple[yaml.Node, yaml.Node] | None:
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
