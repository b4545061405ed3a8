"""Enforces `protected: true`, which makes a cluster read-only.

Removing stressor's own load, objects or lock is always allowed, because protection may be enabled during a run.
"""

from collections.abc import Iterable

from stressor.base.errors import Refused
from stressor.base.model.hosts import Host


def describe_protection(cluster: str, hosts: Iterable[Host]) -> tuple[str, ...]:
    """Return why a plan for these hosts is refused, or () if the cluster is not protected."""
    if not any(host.protected for host in hosts):
        return ()
    return (
        f"cluster {cluster} is protected, so `run` starts no load: "
        "to allow it, remove `protected: true` from its inventory",
    )


def refuse_protected(cluster: str, hosts: Iterable[Host]) -> None:
    """Raise Refused if any host belongs to a protected cluster. No option overrides this."""
    if describe_protection(cluster, hosts):
        raise Refused(
            f"cluster {cluster} is protected. Nothing was done.\n"
            "  To allow it, remove `protected: true` from its inventory, then run\n"
            "  `stressor preflight --only drill` to update the lifeline file.",
            code="cluster-protected",
        )
