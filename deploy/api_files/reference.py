"""Renders the API reference page with every service, method, message and field."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto

from api_files.definitions import PACKAGE, ApiDefinition, get_client_attribute, get_pagination, get_python_name
from fairlead.client.repeating import WATCHES, is_repeatable

# In the site's search results, hundreds of message names would displace the guides.
_HEAD = """\
---
search: {exclude: true}
---

# gRPC API reference

This page lists every service, method, message and field in the package `fairlead.api.v1`. See [gRPC API](api.md) for
authentication, pagination and error codes, and [Permissions](permissions.md) for the roles that can call each method.

The **Retried** column shows whether the [Python client](api.md#python-client) automatically retries the call,
or resumes the stream, after a connection failure. A value marked "Default" applies when the field is unset, empty or 0.

`make proto` generates this page from the comments in the `.proto` files. To change the page, edit those comments."""
_METHOD_HEADERS = ("Method", "Python method", "Request → response", "Retried", "Description")


def render_reference(api: ApiDefinition) -> str:
    """Return the API reference as Markdown."""
    rows = [
        (
            _render_link(service),
            get_client_attribute(service) and f"`client.{get_client_attribute(service)}`",
            api.get_comment(service),
        )
        for service in api.services
    ]
    blocks = [_HEAD, _render_table(("Service", "Python attribute", "Description"), rows)]
    for file in api.files:
        blocks += [f"## {Path(file.name).name}", _escape_markdown(api.comments.get(file.name, ""))]
        for service in file.services_by_name.values():
            methods = (_build_method_row(api, method) for method in service.methods)
            blocks += _render_section(api, service, _METHOD_HEADERS, methods)
        blocks += _render_types(api, file.message_types_by_name.values(), file.enum_types_by_name.values())
    return "\n\n".join(filter(None, blocks)) + "\n"


def _build_method_row(api: ApiDefinition, method: Any) -> Sequence[str]:
    """Return the table cells that describe a method."""
    streams = method.client_streaming or method.server_streaming
    is_retried = method.name in WATCHES if streams else is_repeatable(method.name, method.input_type.fields_by_name)
    request_type = "stream of " * method.client_streaming + _render_link(method.input_type)
    response_type = "stream of " * method.server_streaming + _render_link(method.output_type)
    names = f"`{get_python_name(method)}`" + (f", `{listing[0]}`" if (listing := get_pagination(method)) else "")
    names = get_client_attribute(method.containing_service) and names
    return (
        f"`{method.name}`",
        names,
        f"{request_type} → {response_type}",
        "yes" if is_retried else "no",
        api.get_comment(method),
    )


def _render_types(api: ApiDefinition, messages: Iterable[Any], enums: Iterable[Any]) -> Iterator[str]:
    """Yield the Markdown blocks for messages, their nested types, and enums."""
    for message in messages:
        if not message.GetOptions().map_entry:
            fields = (
                (f"`{field.name}`", _describe_field_type(field), api.get_comment(field)) for field in message.fields
            )
            yield from _render_section(api, message, ("Field", "Type", "Description"), fields)
            yield from _render_types(api, message.nested_types, message.enum_types)
    for enum in enums:
        values = (
            (f"`{value.name}`", str(value.number), api.comments.get(f"{enum.full_name}.{value.name}", ""))
            for value in enum.values
        )
        yield from _render_section(api, enum, ("Value", "Number", "Description"), values)


def _describe_field_type(field: Any) -> str:
    """Return the type of a field in words, such as "list of string"."""
    if field.message_type and field.message_type.GetOptions().map_entry:
        return "map of " + " to ".join(map(_describe_field_type, field.message_type.fields))
    named_type = field.message_type or field.enum_type
    kind = (
        _render_link(named_type)
        if named_type
        else FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
    )
    if oneof := field.containing_oneof:
        return f"optional {kind}" if oneof.name.startswith("_") else f"{kind}, one of `{oneof.name}`"
    return f"list of {kind}" if field.is_repeated else kind


def _render_link(descriptor: Any) -> str:
    """Return a link to the section of a service or type, or its full name if it is from another package."""
    is_local = descriptor.file.package == PACKAGE
    return f"[{descriptor.name}](#{descriptor.name.lower()})" if is_local else str(descriptor.full_name)


def _render_section(
    api: ApiDefinition, descriptor: Any, headers: Sequence[str], rows: Iterable[Sequence[str]]
) -> list[str]:
    """Return the heading, comment and table of one service or type."""
    return [f"### {descriptor.name}", _escape_markdown(api.get_comment(descriptor)), _render_table(headers, list(rows))]


def _render_table(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a Markdown table, or an empty string if there are no rows."""
    lines = [
        "| " + " | ".join(_escape_markdown(cell).replace("|", "\\|") for cell in row) + " |" for row in (headers, *rows)
    ]
    return "\n".join([lines[0], "|---" * len(headers) + "|", *lines[1:]]) if rows else ""


def _escape_markdown(text: str) -> str:
    """Escape `<` and `*` outside code spans, so that "<missing>" is not parsed as an HTML tag."""
    parts = text.split("`")
    return "`".join(
        part if index % 2 else part.replace("<", "\\<").replace("*", "\\*") for index, part in enumerate(parts)
    )
