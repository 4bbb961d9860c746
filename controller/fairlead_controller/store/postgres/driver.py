"""Checks that the optional PostgreSQL driver is installed. Call this before importing the rest of the package."""

from __future__ import annotations

from importlib import import_module

from fairlead_wire.errors import Missing


def require_driver() -> None:
    """Raise `Missing` unless psycopg can be imported."""
    try:
        import_module("psycopg")
    except ImportError:
        raise Missing(
            "Cannot use PostgreSQL: the driver (psycopg) is not installed.",
            "Install Fairlead with its `postgres` extra, as in `pip install '.[postgres]'`, or use the controller's "
            "container image.",
        ) from None
