"""The syntax and value of Kubernetes quantities."""

from __future__ import annotations

from decimal import Decimal

QUANTITY_PATTERN = r"(\d+\.?\d*|\.\d+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?\d+)?"
PERCENTAGE_PATTERN = r"(\d+\.?\d*|\.\d+)%"
_FACTORS = {
    **{suffix: Decimal(1000) ** power for power, suffix in enumerate(("n", "u", "m", "", *"kMGTPE"), -3)},
    **{f"{prefix}i": Decimal(1024) ** power for power, prefix in enumerate("KMGTPE", 1)},
}


def parse_quantity(quantity: str) -> Decimal:
    """Convert a valid Kubernetes quantity, such as 500m, 2Gi or 1e3, to a number."""
    number = quantity.rstrip("numkKMGTPEi")
    return Decimal(number) * _FACTORS[quantity.removeprefix(number)]
