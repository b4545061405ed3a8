"""An RBAC authorizer for generated manifests, and the permissions that no profile may have."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import astuple
from typing import Any

import yaml

from stressor.access.kube.model import AccessQuery, Kube
from stressor.track.manifests.rbac import ExtraPermissions, RbacProfile, list_permissions
from tests.support.fake_kube import MemoryApi

ALL_EXTRAS = ExtraPermissions(ceph=True, openshift=True, rancher=True)
PROXY = AccessQuery("get", "nodes", subresource="proxy")
"""This allows running commands in pods, so only the pprof profile and --profiling have it."""
NEVER_GRANTED = (
    AccessQuery("get", "secrets"),
    AccessQuery("list", "secrets", namespace="kube-system"),
    AccessQuery("create", "pods", subresource="exec"),
    PROXY,
    AccessQuery("patch", "nodes"),
    AccessQuery("delete", "nodes"),
    AccessQuery("create", "deployments", "apps"),
    AccessQuery("create", "serviceaccounts", subresource="token"),
    AccessQuery("impersonate", "users"),
    AccessQuery("create", "clusterrolebindings", "rbac.authorization.k8s.io"),
    AccessQuery("escalate", "clusterroles", "rbac.authorization.k8s.io"),
    AccessQuery("update", "leases", "coordination.k8s.io", "", "kube-system", "another"),
    AccessQuery("update", "leases", "coordination.k8s.io", "", "default", "stressor"),
)


def build_expected_access(profile: RbacProfile, extras: ExtraPermissions) -> dict[AccessQuery, bool]:
    """Return the access reviews for this profile, with their expected results."""
    granted = {AccessQuery(*astuple(need)[:-1]) for need in list_permissions(profile, extras)}
    all_needed = {AccessQuery(*astuple(need)[:-1]) for need in list_permissions(RbacProfile.RUN, ALL_EXTRAS)}
    ungranted = {question for question in all_needed if not any(_is_superset(wide, question) for wide in granted)}
    has_proxy = profile is RbacProfile.PPROF or extras.profiling
    never = [question for question in NEVER_GRANTED if not has_proxy or question != PROXY]
    return {**dict.fromkeys(granted, True), **dict.fromkeys((*ungranted, *never), False)}


def find_access_mismatches(kube: Kube, expected: Mapping[AccessQuery, bool]) -> list[str]:
    """List the access reviews whose result differs from the expected one."""
    reviews = kube.review_access(tuple(expected), deadline_s=30.0)
    return [
        f"{'not ' if expected[review.query] else ''}allowed: {review.query} {review.reason}"
        for review in reviews
        if review.allowed is not expected[review.query]
    ]


class RbacApi(MemoryApi):
    """An API that authorizes a service account by the given manifests."""

    def __init__(self, manifests: Sequence[Mapping[str, Any]], account: str) -> None:
        super().__init__()
        self.manifests, self.account = manifests, account

    def _is_allowed(self, question: AccessQuery) -> bool | None:
        return any(_is_allowed(rule, question) for rule in self._list_rules(question.namespace))

    def _list_rules(self, namespace: str) -> Iterator[Mapping[str, Any]]:
        """Yield the rules of all bindings that apply in `namespace` (kubernetes, plugin/pkg/auth/authorizer/rbac)."""
        roles = {_build_role_key(manifest): manifest["rules"] for manifest in self.manifests if "rules" in manifest}
        for manifest in self.manifests:
            subjects = [subject["name"] for subject in manifest.get("subjects", ())]
            scope = manifest["metadata"].get("namespace", "")
            if self.account in subjects and scope in ("", namespace):
                yield from roles[manifest["roleRef"]["kind"], scope, manifest["roleRef"]["name"]]


def _build_role_key(manifest: Mapping[str, Any]) -> tuple[str, str, str]:
    metadata = manifest["metadata"]
    return manifest["kind"], metadata.get("namespace", ""), metadata["name"]


def _is_allowed(rule: Mapping[str, Any], question: AccessQuery) -> bool:
    if question.verb not in rule["verbs"]:
        return False
    if question.resource.startswith("/"):
        return question.resource in rule.get("nonResourceURLs", ())
    resource = "/".join(filter(None, (question.resource, question.subresource)))
    named = rule.get("resourceNames")
    return (
        question.group in rule.get("apiGroups", ())
        and resource in rule["resources"]
        and (named is None or question.name in named)
    )


def _is_superset(wide: AccessQuery, narrow: AccessQuery) -> bool:
    same = (wide.verb, wide.resource, wide.group, wide.subresource)
    return (
        same == (narrow.verb, narrow.resource, narrow.group, narrow.subresource)
        and wide.namespace in ("", narrow.namespace)
        and wide.name in ("", narrow.name)
    )


def list_granted_permissions(manifests):
    permissions = set()
    for manifest in filter(None, yaml.safe_load_all(manifests)):
        namespace = manifest["metadata"].get("namespace")
        for rule in manifest.get("rules", []):
            scope = (namespace, *rule.get("apiGroups", []))
            for resource in rule.get("resources") or rule["nonResourceURLs"]:
                for name in rule.get("resourceNames", [None]):
                    permissions.update((scope, resource, name, verb) for verb in rule["verbs"])
    return permissions
