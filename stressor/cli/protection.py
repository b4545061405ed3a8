"""`protected: true`: a cluster that may be looked at, and not changed (docs/security.md).

What only takes stressor's own load, objects or lock away is never refused: the word may have been
written while a run was on.
"""

from collections.abc import Iterable

from stressor.errors import Refused
from stressor.model import Host


def describe_protection(cluster: str, hosts: Iterable[Host]) -> tuple[str, ...]:
    """Why a plan for these hosts is refused; empty if the cluster is not protected."""
    if not any(host.protected for host in hosts):
        return ()
    return (
        f"cluster {cluster} is protected, so `run` starts no load: "
        "to allow it, remove `protected: true` from its inventory",
    )


def refuse_protected(cluster: str, hosts: Iterable[Host]) -> None:
    """Raises Refused where any of them is of a protected cluster. No option lifts it."""
    if describe_protection(cluster, hosts):
        raise Refused(
            f"cluster {cluster} is protected. Nothing was done.\n"
            "  To allow it, take `protected: true` out of its inventory; then\n"
            "  `stressor preflight --only drill` writes the lifeline file anew."
        )
