"""The worse direction follows from the name's suffix, so a new measurement needs an entry only if its unit misleads."""

import re

from stressor.history.model import PROMETHEUS_PREFIXES
from stressor.stats.changepoint import WorseDirection

SPREAD_MEASUREMENTS = frozenset({"node_pods_per_s"})
"""Measurements whose interval is the spread across hosts, not an uncertainty."""

_DIRECTION_BY_SUFFIX = (
    # The load's duration and volume should stay as requested.
    (r"held_s|written_bytes", WorseDirection.EITHER),
    (r"requests_made_count", WorseDirection.LOWER),
    # Pod throughput relative to the host's.
    (r"pod_of_host_\w+_ratio", WorseDirection.LOWER),
    (r"available_\w+_bytes", WorseDirection.LOWER),
    (r"etcd_db_\w+_bytes|resident_bytes", WorseDirection.HIGHER),
    (r"_(?:per_s|iops|bps|cores)", WorseDirection.LOWER),
    (r"_(?:s|ratio|count)", WorseDirection.HIGHER),
)
"""The first match wins."""


def infer_worse_direction(name: str) -> WorseDirection | None:
    """Return None if the measurement's name does not imply a direction."""
    for direction, prefix in PROMETHEUS_PREFIXES.items():
        if name.startswith(prefix):
            return direction
    return next((direction for suffix, direction in _DIRECTION_BY_SUFFIX if re.search(rf"(?:{suffix})\Z", name)), None)
