"""Wire names: the keys and type tags under which dataclasses appear in files and JSON.

Python names are free to change; wire names are part of the released interface. A dataclass that is
written anywhere declares them above `@dataclass`, one key per field, in the order of the fields:

    @wire.names("at_s host retries?", tag="GuardLost")
    @dataclass(frozen=True, slots=True)
    class GuardDisconnected:
        time_s: float
        hostname: str
        retries: int = 0

`tag` is needed only where the type itself is written, such as the kind of a journal record. A key
that ends in `?` is left out while the field has its default value. Use it for every field added to
a released class: old files then stay complete, and their digests stay the same.

To add a field, append it with a default that means what the released version did, and append its
key with `?`. Never change a released key, tag or enum value, and do not use `dataclasses.asdict` or
`Class(**data)` for stored data. tests/test_wire.py and tests/compat check this.

Writers call `to_dict`, `to_shallow_dict` and `get_tag`; readers call `from_dict`. A missing name
never stops a run or an abort: the Python name is used, with a MissingNameWarning that only the
tests turn into an error. This module is on the abort path and imports only the standard library.
"""

import warnings
from collections.abc import Callable, Mapping
from dataclasses import MISSING, Field, fields, is_dataclass
from typing import Any, NamedTuple, TypeVar

T = TypeVar("T")


class MissingNameWarning(Warning):
    """A class or field without a wire name was written or read."""


# Printing it could block an abort on a full pipe. pytest puts its own filter in front of this one.
warnings.filterwarnings("ignore", category=MissingNameWarning)


class Declaration(NamedTuple):
    """The arguments of `names` for one class."""

    keys: tuple[str, ...]
    tag: str | None


class WireField(NamedTuple):
    """A dataclass field and its key. It is not written while it equals `omitted_value`."""

    key: str
    attribute: str
    annotation: Any
    omitted_value: object = MISSING


DECLARATIONS: dict[type, Declaration] = {}
_FIELDS: dict[type, tuple[WireField, ...]] = {}


def names(*keys: str, tag: str | None = None) -> Callable[[type[T]], type[T]]:
    """Declare the wire names of a dataclass. Each string holds keys separated by spaces."""

    def declare(cls: type[T]) -> type[T]:
        DECLARATIONS[cls] = Declaration(tuple(" ".join(keys).split()), tag)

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
    members, declaration = fields(cls), DECLARATIONS.get(cls)
    keys = () if declaration is None else declaration.keys
    if declaration is None or len(keys) != len(members):
        _warn(cls, f"has {len(members)} fields and {len(keys)} wire names")
        keys = tuple(member.name for member in members)
    return _FIELDS.setdefault(cls, tuple(map(_bind_key, keys, members)))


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


def from_dict(cls: type[T], data: Mapping[str, Any]) -> T:
    """Build a dataclass from values by key; the caller converts nested values. Raises TypeError
    for an unknown key, and for a missing key whose field has no default."""
    return cls(**to_arguments(cls, data))


def _bind_key(key: str, member: "Field[Any]") -> WireField:
    if not key.endswith("?"):
        return WireField(key, member.name, member.type)
    default = member.default if member.default_factory is MISSING else member.default_factory()
    return WireField(key.removesuffix("?"), member.name, member.type, default)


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
