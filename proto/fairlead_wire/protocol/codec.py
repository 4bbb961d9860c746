"""Converts between frozen dataclasses and protobuf messages by field name.

The dataclasses in `task`, `assignment` and `facts` mirror messages of `fairlead.agent.v1`. One generic codec keeps them
in sync: a dataclass field missing from the message raises an error on first use, and a test checks every class.

Enums map by name, so `TaskKind.SERVICE` is `TASK_KIND_SERVICE`. Integer enums map by number.
"""

from __future__ import annotations

import types
from dataclasses import fields, is_dataclass
from enum import Enum, IntEnum
from functools import cache, lru_cache
from typing import Any, TypeAlias, TypeVar, cast, get_args, get_origin, get_type_hints

from google.protobuf.message import Message

M = TypeVar("M", bound=Message)
T = TypeVar("T")
# The type stubs of protobuf's two descriptor implementations are incompatible.
FieldDescriptor: TypeAlias = Any
EnumDescriptor: TypeAlias = Any
# Most fields have one of these types, which need no conversion.
_SCALAR_TYPES = frozenset({str, bytes, int, float, bool})
SharedTypes: TypeAlias = frozenset[type[Any]]
"""Types whose values repeat often. Equal values are converted once and then share one object."""
NO_SHARED_TYPES: SharedTypes = frozenset()
_SHARED_CACHE_SIZE = 1024


def to_message(value: Any, message_type: type[M], shared: SharedTypes = NO_SHARED_TYPES) -> M:
    """Convert a dataclass instance to a protobuf message. Raises `KeyError` if a field is missing."""
    message = message_type()
    for name, descriptor in _list_descriptors(cast(Any, type(value)), cast(Any, message_type)):
        item = getattr(value, name)
        if type(item) in _SCALAR_TYPES:
            setattr(message, name, item)
        elif item != ():
            _encode_field(message, descriptor, item, shared)
    return message


def from_message(message: Message, value_type: type[T], shared: SharedTypes = NO_SHARED_TYPES) -> T:
    """Convert a protobuf message to a dataclass instance. Raises `KeyError` if a field is missing."""
    descriptors = message.DESCRIPTOR.fields_by_name
    values = {
        name: _decode_field(getattr(message, name), descriptors[name], hint, shared)
        for name, hint in _get_field_types(cast(Any, value_type)).items()
    }
    return value_type(**values)


@lru_cache(maxsize=_SHARED_CACHE_SIZE)
def _to_message_cached(value: Any, message_type: Any, shared: SharedTypes) -> Any:
    """Convert a dataclass instance to a cached protobuf message, which callers must copy and never modify."""
    return to_message(value, message_type, shared)


@lru_cache(maxsize=_SHARED_CACHE_SIZE)
def _from_bytes_cached(content: bytes, message_type: Any, value_type: Any, shared: SharedTypes) -> Any:
    """Convert a serialized protobuf message to a dataclass instance, which is shared between equal messages."""
    return from_message(message_type.FromString(content), value_type, shared)


@cache
def _list_descriptors(value_type: Any, message_type: Any) -> tuple[tuple[str, FieldDescriptor], ...]:
    """Return the name of each dataclass field with the message's field of that name."""
    return tuple((field.name, message_type.DESCRIPTOR.fields_by_name[field.name]) for field in fields(value_type))


@cache
def _get_field_types(value_type: type[Any]) -> dict[str, Any]:
    """Return the resolved type hint of each dataclass field."""
    hints = get_type_hints(value_type)
    return {field.name: hints[field.name] for field in fields(value_type)}


@cache
def _get_enum_prefix(enum: EnumDescriptor) -> str:
    """Return the prefix that all values of a protobuf enum share.

    buf's STANDARD rules require the enum's name as a prefix, and a zero value that ends in _UNSPECIFIED.
    """
    return str(enum.values_by_number[0].name).removesuffix("UNSPECIFIED")


def _encode_field(message: Message, descriptor: FieldDescriptor, value: Any, shared: SharedTypes) -> None:
    """Set one field of a message from a dataclass field's value that is not a plain scalar."""
    name = descriptor.name
    if isinstance(value, tuple):
        getattr(message, name).extend(_encode_value(descriptor, item, shared) for item in value)
    elif is_dataclass(value):
        getattr(message, name).CopyFrom(_encode_value(descriptor, value, shared))
    else:
        setattr(message, name, _encode_value(descriptor, value, shared))


def _encode_value(descriptor: FieldDescriptor, value: Any, shared: SharedTypes) -> Any:
    """Convert a single value, or one item of a repeated field, to its protobuf form."""
    if descriptor.message_type is not None:
        convert = _to_message_cached if type(value) in shared else to_message
        return convert(value, descriptor.message_type._concrete_class, shared)
    if isinstance(value, IntEnum):
        return int(value)
    if isinstance(value, Enum):
        enum = descriptor.enum_type
        return enum.values_by_name[f"{_get_enum_prefix(enum)}{value.name}"].number
    return value


def _decode_field(value: Any, descriptor: FieldDescriptor, hint: Any, shared: SharedTypes) -> Any:
    """Convert one field of a message to the dataclass field's type."""
    if hint in _SCALAR_TYPES:
        return value
    if get_origin(hint) is tuple:
        item_hint = get_args(hint)[0]
        if item_hint in _SCALAR_TYPES:
            return tuple(value)
        return tuple(_decode_value(item, descriptor, item_hint, shared) for item in value)
    return _decode_value(value, descriptor, hint, shared)


def _decode_value(value: Any, descriptor: FieldDescriptor, hint: Any, shared: SharedTypes) -> Any:
    """Convert a single protobuf value, or one item of a repeated field, to the type `hint`."""
    if isinstance(hint, types.UnionType) or not isinstance(hint, type):
        raise TypeError(f"{descriptor.full_name}: type {hint} has no protobuf equivalent")
    if hint in shared:
        return _from_bytes_cached(
            value.SerializeToString(), descriptor.message_type._concrete_class, cast(Any, hint), shared
        )
    if is_dataclass(hint):
        return from_message(value, hint, shared)
    if issubclass(hint, IntEnum):
        return hint(value)
    if issubclass(hint, Enum):
        enum = descriptor.enum_type
        name = enum.values_by_number[value].name.removeprefix(_get_enum_prefix(enum))
        # An unset enum maps to the first member, because older senders omit new fields.
        return hint[name] if name in hint.__members__ else next(iter(hint))
    return value
