"""Decides whether hosts belong to the cluster of a lifeline file. Pure, and light enough for an abort (I6)."""

from collections.abc import Callable, Iterable
from enum import Enum

from stressor.access.state.lifeline import Lifeline
from stressor.base.model.hosts import Host, Role, Route, Transport


class ClusterMatch(Enum):
    """`UNKNOWN` means that a UID is missing and that the clusters have no member in common."""

    SAME = "same"
    OTHER_UID = "other_uid"
    UNKNOWN = "unknown"


def compare_clusters(
    stored: Lifeline, uid: str | None, hosts: tuple[Host, ...], is_same_destination: Callable[[Route, Route], bool]
) -> ClusterMatch:
    """Compare by UID, or else look for a common member."""
    if uid is not None and stored.cluster_uid is not None:
        return ClusterMatch.SAME if uid == stored.cluster_uid else ClusterMatch.OTHER_UID
    stored_routes, routes = list_member_routes(stored.hosts), list_member_routes(hosts)
    for route in routes:
        if any(is_same_destination(route, stored_route) for stored_route in stored_routes):
            return ClusterMatch.SAME
    if not stored_routes and _has_local_member(stored.hosts) and _has_local_member(hosts):
        return ClusterMatch.SAME
    return ClusterMatch.UNKNOWN


def list_member_routes(hosts: Iterable[Host]) -> list[Route]:
    """Leave out bystanders: neighbouring clusters list each other's hosts."""
    routes: list[Route] = []
    for host in hosts:
        if Role.BYSTANDER not in host.roles:
            routes.extend(host.routes)
    return routes


def _has_local_member(hosts: Iterable[Host]) -> bool:
    return any(host.transport is Transport.LOCAL and Role.BYSTANDER not in host.roles for host in hosts)
