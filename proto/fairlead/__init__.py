"""The Python client for Fairlead: `Client`, `AsyncClient` and their errors.

Names are imported on first use, because the CLI and the agent import this package only for its protobuf modules.
"""

TYPE_CHECKING = False  # type checkers recognize this name, and it avoids importing `typing`

if TYPE_CHECKING:
    from fairlead.client.clients import AsyncClient as AsyncClient
    from fairlead.client.clients import Client as Client
    from fairlead.client.contexts import Context as Context
    from fairlead.client.failures import NoController as NoController
    from fairlead.client.failures import SlowController as SlowController
    from fairlead.client.snapshot_files import read_import_requests as read_import_requests
    from fairlead.client.source import read_source as read_source
    from fairlead_wire.errors import Denied as Denied
    from fairlead_wire.errors import Exists as Exists
    from fairlead_wire.errors import FairleadError as FairleadError
    from fairlead_wire.errors import Invalid as Invalid
    from fairlead_wire.errors import Missing as Missing
    from fairlead_wire.errors import Overdue as Overdue
    from fairlead_wire.errors import Problem as Problem
    from fairlead_wire.errors import Refused as Refused
    from fairlead_wire.errors import Unidentified as Unidentified
    from fairlead_wire.errors import Unreachable as Unreachable
    from fairlead_wire.reasons import Reason as Reason
else:
    _EXPORTS_BY_MODULE = {
        "fairlead.client.clients": ("AsyncClient", "Client"),
        "fairlead.client.contexts": ("Context",),
        "fairlead.client.failures": ("NoController", "SlowController"),
        "fairlead.client.snapshot_files": ("read_import_requests",),
        "fairlead.client.source": ("read_source",),
        "fairlead_wire.errors": (
            "Denied",
            "Exists",
            "FairleadError",
            "Invalid",
            "Missing",
            "Overdue",
            "Problem",
            "Refused",
            "Unidentified",
            "Unreachable",
        ),
        "fairlead_wire.reasons": ("Reason",),
    }
    __all__ = [name for names in _EXPORTS_BY_MODULE.values() for name in names]

    def __getattr__(name):
        from importlib import import_module

        for module, names in _EXPORTS_BY_MODULE.items():
            if name in names:
                return getattr(import_module(module), name)
        raise AttributeError(f"module 'fairlead' has no attribute {name!r}")

    def __dir__():
        return [*globals(), *__all__]
