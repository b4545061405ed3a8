"""Wire names: the keys and type tags under which dataclasses appear in files and JSON.

What one release stored must open in every later release. A dataclass that is written anywhere says so
above `@dataclass`. Each field is written under its own name, in the order of the fields, unless the
declaration names it as an exception:

    @wire.names(tag="GuardLost", renamed={"hostname": "host"}, optional=["retries"])
    @dataclass(frozen=True, slots=True)
    class GuardDisconnected:
        at_s: float
        hostname: str
        retries: int = 0

`tag` is needed only where the type itself is written, such as the kind of a journal record.
`renamed` maps a field to its key. An `optional` field is left out while it has its default value.

To add a field to a released class, append it with a default that means what the released version
did, and list it in `optional`: old files then stay complete, and their digests stay the same. To
rename a field, keep its key in `renamed`. Then update tests/fixtures/wire-names.txt, which pins every
name. Do not change a key, tag or enum value that stored data is read by, and do not use
`dataclasses.asdict` or `Class(**data)` for stored data. tests/test_wire.py and tests/compat check this.
No file has to be readable by an earlier release. Of another version's plan, only plan/outline.py is read.

Writers call `to_dict`, `to_shallow_dict` and `get_tag`; readers call `from_dict`. A missing or wrong
declaration never stops a run or an abort: the Python name is used, with a MissingNameWarning that only
the tests turn into an error. This module is on the abort path and imports only the standard library.
"""

import warnings
from collections.abc import Callable, Mapping, Sequence
from dataclasses import MISSING, Field, fields, is_dataclass
from typing import Any, NamedTuple


class MissingNameWarning(Warning):
    """A class whose declaration is missing or wrong was written or read."""


# Printing it could block an abort on a full pipe. pytest puts its own filter in front of this one.
warnings.filterwarnings("ignore", category=MissingNameWarning)


class Declaration(NamedTuple):
    """The arguments of `names` for one class."""

    tag: str | None
    renamed: Mapping[str, str]
    optional: Sequence[str]


class WireField(NamedTuple):
    """A dataclass field and its key. It is not written while it equals `omitted_value`."""

    key: str
    attribute: str
    annotation: Any
    omitted_value: object = MISSING


DECLARATIONS: dict[type, Declaration] = {}
_FIELDS: dict[type, tuple[WireField, ...]] = {}


def names[T](
    *, tag: str | None = None, renamed: Mapping[str, str] | None = None, optional: Sequence[str] = ()
) -> Callable[[type[T]], type[T]]:
    """Declare that a dataclass is stored. `renamed` and `optional` refer to fields by their Python names."""

    def declare(cls: type[T]) -> type[T]:
        DECLARATIONS[cls] = Declaration(tag, renamed or {}, optional)

        def get_key(attribute: str) -> str:
            return next(field.key for field in get_fields(cls) if field.attribute == attribute)

        # pydantic, which validates plan files, reads this attribute of a plain dataclass.
        cls.__pydantic_config__ = {"alias_generator": get_key}  # type: ignore[attr-defined]
        return cls

    return declare


def get_fields(cls: type) -> tuple[WireField, ...]:
    """Return the fields of a dataclass with their keys, in the order in which they are written."""
    if cls in _FIELDS:
        return _FIELDS[cls]
    declaration = DECLARATIONS.get(cls)
    if declaration is None:
        _warn(cls, "has no wire names")
        declaration = Declaration(tag=None, renamed={}, optional=())
    members = fields(cls)
    attributes = {member.name for member in members}
    for attribute in (*declaration.renamed, *declaration.optional):
        if attribute not in attributes:
            _warn(cls, f"has no field {attribute!r}, which its wire names refer to")
    wire_fields = tuple(_bind_key(member, declaration) for member in members)
    return _FIELDS.setdefault(cls, wire_fields)


def get_tag(record: object) -> str:
    """Return the name under which the type of `record` is written."""
    declaration = DECLARATIONS.get(type(record))
    if declaration is None or declaration.tag is None:
        _warn(type(record), "has no wire tag")
        return type(record).__name__
    return declaration.tag


def to_shallow_dict(record: Any) -> dict[str, Any]:
    """Return the field values of a dataclass by key. Nested dataclasses are not converted."""
    values = {}
    for key, attribute, _, omitted_value in get_fields(type(record)):
        value = getattr(record, attribute)
        if omitted_value is MISSING or value != omitted_value:
            values[key] = value
    return values


def to_dict(record: Any) -> dict[str, Any]:
    """Like `dataclasses.asdict`, with wire names as keys."""
    return {key: _convert(value) for key, value in to_shallow_dict(record).items()}


def to_arguments(cls: type, data: Mapping[str, Any]) -> dict[str, Any]:
    """Translate keys to the field names of `cls`. Raises TypeError for an unknown key."""
    attributes = {field.key: field.attribute for field in get_fields(cls)}
    if not isinstance(data, Mapping):
        raise TypeError(f"expected an object, got {data!r}")
    if unknown := [key for key in data if key not in attributes]:
        raise TypeError(f"unknown key {unknown[0]!r}")
    return {attributes[key]: value for key, value in data.items()}


def from_dict[T](cls: type[T], data: Mapping[str, Any]) -> T:
    """Build a dataclass from values by key; the caller converts nested values. Raises TypeError
    for an unknown key, and for a missing key whose field has no default."""
    return cls(**to_arguments(cls, data))


def _bind_key(member: Field[Any], declaration: Declaration) -> WireField:
    key = declaration.renamed.get(member.name, member.name)
    if member.name not in declaration.optional:
        return WireField(key, member.name, member.type)
    default = member.default if member.default_factory is MISSING else member.default_factory()
    return WireField(key, member.name, member.type, default)


def _convert(value: object) -> object:
    if is_dataclass(value):
        return to_dict(value)
    if isinstance(value, Mapping):
        return {key: _convert(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_convert(item) for item in value]
    if isinstance(value, tuple):
        return tuple(map(_convert, value))
    return value


def _warn(cls: type, problem: str) -> None:
    message = f"{cls.__module__}.{cls.__qualname__} {problem}: declare it with @wire.names"
    warnings.warn(message, MissingNameWarning, stacklevel=3)
