"""Which way a figure gets worse: said by its name, as its unit is, so that a new one needs no line
here unless its unit misleads."""

import re

from stressor.core.changepoint import Worse
from stressor.core.queried import BEGINNINGS

SPREADS = frozenset({"node_pods_per_s"})
"""Figures whose interval says how far hosts lie apart, and not how far the figure may be off."""

_ENDS = (
    # How long and how much the load was: it is to stay as it was asked for.
    (r"held_s|written_bytes", Worse.EITHER),
    (r"requests_made_count", Worse.LOWER),
    # What pods get of what their hosts get.
    (r"pod_of_host_\w+_ratio", Worse.LOWER),
    (r"available_\w+_bytes", Worse.LOWER),
    (r"etcd_db_\w+_bytes|resident_bytes", Worse.HIGHER),
    (r"_(?:per_s|iops|bps|cores)", Worse.LOWER),
    (r"_(?:s|ratio|count)", Worse.HIGHER),
)
"""The first that a name ends with holds."""


def worse(figure: str) -> Worse | None:
    """By a figure's name; None: it does not say."""
    for way, beginning in BEGINNINGS.items():
        if figure.startswith(beginning):
            return way
    return next((way for end, way in _ENDS if re.search(rf"(?:{end})\Z", figure)), None)
