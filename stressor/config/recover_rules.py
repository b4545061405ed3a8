"""The `recover` part of a phase file: may a run bring etcd's quorum back, and within which time?"""

from stressor.config.units import duration_s

LEAST_S = 180.0
"""Two looks of 20 s, a minute in which it may heal by itself, a restart, and a minute's watch."""
MOST_S = 3600.0
"""What has not helped by then does not help: no rung is gone twice."""


def recover_s(value: object) -> float | None:
    """Seconds that a recovery may take; None: only a person starts one. Raises ValueError."""
    # YAML 1.1 reads `off` as false.
    if value is False or value == "off":
        return None
    if not isinstance(value, dict) or set(value) != {"auto"}:
        raise ValueError("must be `off`, or `{auto: 10m}` with the time that it may take")
    seconds = duration_s(value["auto"])
    if not LEAST_S <= seconds <= MOST_S:
        raise ValueError(f"{seconds:g}s is not between {LEAST_S:g}s and {MOST_S:g}s")
    return seconds


def not_allowed(cluster: str) -> str:
    """What is wrong with `auto` on a cluster whose inventory does not allow it."""
    return f"`recover`: nobody allowed that for {cluster}: its inventory needs `stressor_recover_unattended: true`"
