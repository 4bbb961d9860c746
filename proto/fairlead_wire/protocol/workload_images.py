"""The images that a cluster's objects name. `listing.proto` describes each field."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class WorkloadImage:
    """An image, and one object that names it."""

    name: str
    user: str = ""


@dataclass(frozen=True)
class WorkloadImages:
    """The result of a search. The default is that of an agent that has not searched."""

    images: tuple[WorkloadImage, ...] = ()
    is_complete: bool = False
    failure: str = ""
