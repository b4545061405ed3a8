"""Build dataclasses from stored JSON, by their wire names and annotations.

`decode_record` is strict: a record is intact or is refused. A `LenientDecoder` lets a damaged field lose only itself.
Both ignore unknown keys, which a later version may have added. `decode_exact_record` does not, and is for what READY
rests on. Each annotation is compiled to a function once.
Lifelines and plan files do not come through here: they refuse unknown keys.
"""

import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import MISSING, dataclass, fields, is_dataclass
from enum import Enum
from functools import cache
from types import NoneType
from typing import Any, Union, cast, get_args, get_origin

from stressor.base import wire

_Reader = Callable[[Any], Any]
"""Takes a JSON value. Raises ValueError if it is damaged."""


def decode_record[T](cls: type[T], data: object) -> T:
    """Return the record. Raises ValueError if any part of it is damaged."""
    return cast(T, _compile(cast(Any, cls), None)(data))


def decode_exact_record[T](cls: type[T], data: object) -> T:
    """Like `decode_record`, but also raise ValueError for an unknown key, and for a missing one that is always written.

    A field whose key is damaged would otherwise read as its default.
    """
    record = decode_record(cls, data)
    _check_keys(record, data)
    return record


def _check_keys(value: object, data: Any) -> None:
    if is_dataclass(value):
        members = wire.get_fields(type(value))
        if unknown := data.keys() - {member.key for member in members}:
            raise ValueError(f"{type(value).__name__} has the unknown key {min(unknown)!r}")
        for member in members:
            if member.key in data:
                _check_keys(getattr(value, member.attribute), data[member.key])
            elif member.omitted_value is MISSING:
                raise ValueError(f"{type(value).__name__} has no key {member.key!r}")
    elif isinstance(value, tuple):
        for item, item_data in zip(value, data, strict=True):
            _check_keys(item, item_data)
    elif isinstance(value, dict):
        for item, item_data in zip(value.values(), data.values(), strict=True):
            _check_keys(item, item_data)


def try_decode_record[T](cls: type[T], data: object) -> T | None:
    """Return None for an empty or damaged record."""
    try:
        return decode_record(cls, data) if data else None
    except ValueError:
        return None


@dataclass(frozen=True, eq=False)
class LenientDecoder:
    """Replaces a missing or damaged field with a stand-in, and leaves a damaged item out of its list or mapping.

    The stand-in is the one in `stand_ins`, by class and field, or else the field's default, or else what means unknown
    in its type: None, an empty text or collection, False, or the enum's UNKNOWN. A function in `stand_ins` is called
    with the damaged value. A number has no such value, because zero would be a result (I4). A record with a damaged
    field that has no stand-in is itself damaged.

    For the same reason, a nested class that `stand_ins` does not list is decoded strictly, and left out whole.
    """

    stand_ins: Mapping[type, Mapping[str, object]]

    def decode_fields[T](self, cls: type[T], data: object) -> T:
        """Return the record. Raises ValueError only if a field without a stand-in is damaged."""
        return cast(T, _compile_fields(cast(Any, cls), self)(data if isinstance(data, (dict, Mapping)) else {}))


@cache
def _compile(annotation: Any, lenient: LenientDecoder | None) -> _Reader:
    origin, arguments = get_origin(annotation), get_args(annotation)
    if annotation in _SCALAR_READERS:
        return _SCALAR_READERS[annotation]
    if origin is Union:
        return _compile_union(arguments, lenient)
    if origin is tuple and arguments[-1] is not ...:
        readers = [_compile(argument, lenient) for argument in arguments]
        return lambda value: tuple(read(item) for read, item in zip(readers, _check_list(value), strict=True))
    if origin is tuple:
        return _compile_list(arguments[0], lenient)
    if origin in (Mapping, dict):
        return _compile_mapping(arguments[0], arguments[1], lenient)
    if is_dataclass(annotation):
        return _compile_record(annotation, lenient if lenient and annotation in lenient.stand_ins else None)
    if issubclass(annotation, Enum):
        return cast(_Reader, annotation)
    raise TypeError(f"{annotation} cannot be decoded")


def _compile_union(members: tuple[Any, ...], lenient: LenientDecoder | None) -> _Reader:
    is_optional, kinds = NoneType in members, [member for member in members if member is not NoneType]
    readers = {kind: _compile(kind, lenient) for kind in kinds}
    first_reader = readers[kinds[0]]

    def read_union(value: object) -> object:
        if value is None and is_optional:
            return None
        # In a union of scalars, a value keeps its own type.
        return readers.get(type(value), first_reader)(value)

    return read_union


def _compile_list(item_type: Any, lenient: LenientDecoder | None) -> _Reader:
    # A damaged name still counts: a host that is left out would need no proof (I5).
    read_item = str if lenient and item_type is str else _compile(item_type, lenient)
    if lenient is None:
        return lambda value: tuple(map(read_item, _check_list(value)))

    def read_intact_items(value: object) -> tuple[object, ...]:
        items = []
        for item in _check_list(value):
            with suppress(ValueError):
                items.append(read_item(item))
        return tuple(items)

    return read_intact_items


def _compile_mapping(key_type: Any, item_type: Any, lenient: LenientDecoder | None) -> _Reader:
    read_item, stand_in = _compile(item_type, lenient), _find_unknown_value(item_type)

    def read_mapping(value: object) -> dict[object, object]:
        items = {}
        for key, item in _check_mapping(value).items():
            try:
                items[key_type(key)] = read_item(item)
            except ValueError:
                if lenient is None:
                    raise
                if str in get_args(item_type) and get_origin(item_type) is Union:
                    items[key] = str(item)  # A parameter that is left out would read as its default.
                elif stand_in is not MISSING:
                    items[key] = stand_in
        return items

    return read_mapping


def _compile_record(cls: Any, lenient: LenientDecoder | None) -> _Reader:
    read_fields = _compile_fields(cls, lenient)

    def read_record(value: object) -> object:
        # A run also evaluates its facts before they are written, when their parts are still records.
        if isinstance(value, cls):
            return value
        if lenient and not value:
            raise ValueError(f"{cls.__name__} is empty")
        return read_fields(_check_mapping(value))

    return read_record


@cache
def _compile_fields(cls: Any, lenient: LenientDecoder | None) -> _Reader:
    readers = []
    for member, (key, name, annotation, _) in zip(fields(cls), wire.get_fields(cls), strict=True):
        stand_in = member.default if member.default_factory is MISSING else member.default_factory()
        if lenient and stand_in is MISSING:
            stand_in = _find_unknown_value(annotation)
        if lenient:
            stand_in = lenient.stand_ins.get(cls, {}).get(name, stand_in)
        readers.append((key, name, _compile(annotation, lenient), stand_in))

    def read_fields(data: Mapping[str, object]) -> object:
        values = {}
        for key, name, read, stand_in in readers:
            if key in data:
                try:
                    values[name] = read(data[key])
                    continue
                except ValueError:
                    if lenient is None:
                        raise
            if stand_in is MISSING:
                raise ValueError(f"{cls.__name__} has no valid {key!r}")
            values[name] = stand_in(data.get(key)) if callable(stand_in) else stand_in
        return cls(**values)

    return read_fields


def _find_unknown_value(annotation: Any) -> object:
    """Return what means unknown in a type, or MISSING."""
    origin = get_origin(annotation)
    if origin is Union:
        return None if NoneType in get_args(annotation) else MISSING
    return _EMPTY_VALUES.get(origin or annotation, getattr(annotation, "UNKNOWN", MISSING))


def _read_float(value: Any) -> float:
    if type(value) is bool or not isinstance(value, (int, float)) or not abs(value) <= sys.float_info.max:
        raise ValueError("expected a finite number")
    return float(value)


def _read_int(value: Any) -> int:
    if not _read_float(value).is_integer():
        raise ValueError("expected an integer")
    return int(value)


def _build_type_check(*types: type) -> _Reader:
    def check_type(value: object) -> object:
        if not isinstance(value, types):
            raise ValueError(f"expected {types[0].__name__}")
        return value

    return check_type


_check_list, _check_mapping = _build_type_check(list, tuple), _build_type_check(dict, Mapping)
_SCALAR_READERS: Mapping[object, _Reader] = {
    float: _read_float,
    int: _read_int,
    **{kind: _build_type_check(kind) for kind in (str, bool, object)},
}
_EMPTY_VALUES: Mapping[object, object] = {str: "", bool: False, tuple: (), Mapping: {}}
