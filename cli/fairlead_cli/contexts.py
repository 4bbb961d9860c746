"""Re-exports the Python client's context functions, so that commands and programs share the same contexts."""

from fairlead.client.contexts import (
    NAME,
    Context,
    config_directory,
    context_path,
    current_name,
    find,
    get_reference,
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
    "find",
    "get_reference",
    "keep_current",
    "load",
    "names",
    "remove",
    "save",
    "use",
]
