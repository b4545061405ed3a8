"""The worse direction follows from the name's suffix, so a new measurement needs an entry only if its unit misleads."""

import re

from stressor.core.changepoint import Worse
from stressor.core.queried import BEGINNINGS

SPREADS = frozenset({"node_pods_per_s"})
"""Measurements whose interval is the spread across hosts, not an uncertainty."""

_ENDS = (
    # The load's duration and volume should stay as requested.
    (r"held_s|written_bytes", Worse.EITHER),
    (r"requests_made_count", Worse.LOWER),
    # Pod throughput relative to the host's.
    (r"pod_of_host_\w+_ratio", Worse.LOWER),
    (r"available_\w+_bytes", Worse.LOWER),
    (r"etcd_db_\w+_bytes|resident_bytes", Worse.HIGHER),
    (r"_(?:per_s|iops|bps|cores)", Worse.LOWER),
    (r"_(?:s|ratio|count)", Worse.HIGHER),
)
"""The first match wins."""


def worse(figure: str) -> Worse | None:
    """Return None if the measurement's name does not imply a direction."""
    for way, beginning in BEGINNINGS.items():
        if figure.startswith(beginning):
            return way
    return next((way for end, way in _ENDS if re.search(rf"(?:{end})\Z", figure)), None)
