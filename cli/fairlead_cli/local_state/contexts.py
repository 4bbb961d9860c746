"""Re-exports the Python client's context functions, so that commands and programs share the same contexts."""

import shlex

from fairlead.client.contexts import (
    NAME,
    Context,
    config_directory,
    context_path,
    current_name,
    encode,
    find,
    get_reference,
    is_saved,
    keep_current,
    load,
    names,
    remove,
    save,
    use,
)

__all__ = [
    "NAME",
    "Context",
    "config_directory",
    "context_path",
    "current_name",
    "encode",
    "find",
    "format_program",
    "get_reference",
    "is_saved",
    "keep_current",
    "load",
    "names",
    "remove",
    "save",
    "use",
]


def format_program(context: Context) -> str:
    """Return the start of a command that uses a context, whether that is saved or in another file."""
    return f"fairlead --context {shlex.quote(get_reference(context))}"
