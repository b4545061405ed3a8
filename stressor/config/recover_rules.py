"""The `recover` section."""

from stressor.config.units import parse_duration

RECOVER_MIN_S = 180.0
"""Two 20 s diagnoses, a minute for etcd to heal by itself, a restart, and a minute of verification."""
RECOVER_MAX_S = 3600.0
"""More time would not help, because no recovery level is tried twice."""


def parse_recover_budget(value: object) -> float | None:
    """Parse the time limit for automatic recovery into seconds, or None for `off`. Raises ValueError."""
    # YAML 1.1 reads `off` as false.
    if value is False or value == "off":
        return None
    if not isinstance(value, dict) or set(value) != {"auto"}:
        raise ValueError("must be `off`, or `{auto: 10m}` with a time limit")
    seconds = parse_duration(value["auto"])
    if not RECOVER_MIN_S <= seconds <= RECOVER_MAX_S:
        raise ValueError(f"{seconds:g}s is not between {RECOVER_MIN_S:g}s and {RECOVER_MAX_S:g}s")
    return seconds


def describe_recover_not_allowed(cluster: str) -> str:
    return (
        f"`recover`: unattended recovery is not allowed for {cluster}: to allow it, set "
        "`stressor_recover_unattended: true` in its inventory"
    )
