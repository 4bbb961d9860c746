"""The base class and the field types that the sections of the cluster spec share."""

from __future__ import annotations

from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from typing import Annotated

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Discriminator,
    Field,
    Tag,
    model_validator,
)
from pydantic.alias_generators import to_camel
from pydantic_core import PydanticCustomError, PydanticKnownError

NAME_PATTERN = r"^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$"
DOMAIN_PATTERN = r"^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$"


def _reject_boolean(value: object) -> object:
    """Reject YAML's `yes`, `on` and `true`, which pydantic reads as 1."""
    if isinstance(value, bool):
        raise PydanticKnownError("int_type")
    return value


def coerce_to_str(value: object) -> object:
    """Convert an unquoted number to a string."""
    return str(value) if isinstance(value, int | float) and not isinstance(value, bool) else value


NOT_BOOLEAN = BeforeValidator(_reject_boolean)
Bytes = Annotated[str, Field(pattern=r"^(0|[0-9]{1,9}(\.[0-9]{1,3})?[MGT]i?)$"), BeforeValidator(coerce_to_str)]
Count = Annotated[int, Field(ge=0, le=1_000_000), NOT_BOOLEAN]
Name = Annotated[str, Field(pattern=NAME_PATTERN)]


class SpecSection(BaseModel):
    """Base class of all spec sections: immutable, with camelCase keys and no unknown keys."""

    model_config = ConfigDict(frozen=True, extra="forbid", alias_generator=to_camel, populate_by_name=True)


def _require_plain_ipv6(value: IPv6Address | IPv6Network) -> object:
    """Reject a zone, which Kubernetes cannot parse, and an IPv4-mapped address, which Go programs treat as IPv4."""
    address = value.network_address if isinstance(value, IPv6Network) else value
    if address.scope_id or address.ipv4_mapped:
        raise PydanticCustomError("ip_notation", "Use IPv6 without a zone (%), and IPv4 without the ::ffff: prefix")
    return value


_PLAIN = AfterValidator(_require_plain_ipv6)
_BY_FAMILY = Discriminator(lambda value: "(6)" if ":" in str(value) else "(4)")
CidrField = Annotated[Annotated[IPv4Network, Tag("(4)")] | Annotated[IPv6Network, _PLAIN, Tag("(6)")], _BY_FAMILY]
AddressField = Annotated[Annotated[IPv4Address, Tag("(4)")] | Annotated[IPv6Address, _PLAIN, Tag("(6)")], _BY_FAMILY]


DirectoryPath = Annotated[str, Field(pattern=r"^(/[\w-][\w.-]*)+/?$")]
Duration = Annotated[str, Field(pattern=r"^(0|[0-9]{1,5}[smh])$"), BeforeValidator(coerce_to_str)]
Url = Annotated[str, Field(pattern=r"^https?://[A-Za-z0-9.-]+(:[0-9]{1,5})?(/[A-Za-z0-9._~/?=&%+:,@-]*)?$")]


class Addon(SpecSection):
    """The settings of one add-on. A plain `true` or `false` is shorthand for `enabled`."""

    enabled: bool = True

    @model_validator(mode="before")
    @classmethod
    def _expand_bool_shorthand(cls, value: object) -> object:
        return {"enabled": value} if isinstance(value, bool) else value


MAX_LISTED_NETWORKS = 200
Networks = Annotated[tuple[CidrField, ...], Field(max_length=MAX_LISTED_NETWORKS)]
