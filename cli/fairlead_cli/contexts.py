"""The contexts as commands use them: the same as those of programs."""

from fairlead.client.contexts import (
    NAME,
    Context,
    config_directory,
    context_path,
    current_name,
    find,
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
    "keep_current",
    "load",
    "names",
    "remove",
    "save",
    "use",
]
