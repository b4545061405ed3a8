import re
from collections.abc import Mapping
from decimal import Decimal

_QUANTITY = re.compile(r"([+-]?\d{1,30}(?:\.\d*)?(?:[eE][+-]?\d{1,2})?)([a-zA-Z]*)")
_QUANTITY_SCALES: Mapping[str, Decimal] = {
    **{unit: Decimal(10) ** power for unit, power in zip("num", (-9, -6, -3), strict=True)},
    **{unit: Decimal(1000) ** power for power, unit in enumerate(("", "k", "M", "G", "T", "P"))},
    **{f"{unit}i": Decimal(1024) ** (power + 1) for power, unit in enumerate("KMGTP")},
}


def parse_quantity(text: object) -> float | None:
    """Parse a Kubernetes quantity (`1900m`, `16Gi`) to its base unit; None if invalid."""
    match = _QUANTITY.fullmatch(str(text)) if text is not None else None
    if match is None or match[2] not in _QUANTITY_SCALES:
        return None
    return float(Decimal(match[1]) * _QUANTITY_SCALES[match[2]])
