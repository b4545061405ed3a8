"""An RBAC authorizer for generated manifests, and the permissions that no profile may have."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import astuple
from typing import Any

from stressor.kube.base import AccessQuery, Kube
from stressor.manifests.rbac import Extras, Profile, needs
from stressor.testing.kube import MemoryApi

EVERYTHING = Extras(api_load=True, ceph=True, openshift=True)
PROXY = AccessQuery("get", "nodes", subresource="proxy")
"""This allows running commands in pods, so only the pprof profile has it."""
NEVER = (
    AccessQuery("get", "secrets"),
    AccessQuery("list", "secrets", namespace="kube-system"),
    AccessQuery("create", "pods"),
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


def questions(profile: Profile, extras: Extras) -> dict[AccessQuery, bool]:
    """Return the access reviews for this profile, with their expected results."""
    own = {AccessQuery(*astuple(need)[:-1]) for need in needs(profile, extras)}
    of_all = {AccessQuery(*astuple(need)[:-1]) for need in needs(Profile.RUN, EVERYTHING)}
    more = {one for one in of_all if not any(_covers(wide, one) for wide in own)}
    never = [one for one in NEVER if profile is not Profile.PPROF or one != PROXY]
    return {**dict.fromkeys(own, True), **dict.fromkeys((*more, *never), False)}


def wrong_answers(kube: Kube, asked: Mapping[AccessQuery, bool]) -> list[str]:
    """List the access reviews whose result differs from the expected one."""
    found = kube.review_access(tuple(asked), deadline_s=30.0)
    return [
        f"{'not ' if asked[one.query] else ''}allowed: {one.query} {one.reason}"
        for one in found
        if one.allowed is not asked[one.query]
    ]


class Guarded(MemoryApi):
    """An API that authorizes a service account by the given manifests."""

    def __init__(self, manifests: Sequence[Mapping[str, Any]], account: str) -> None:
        super().__init__()
        self.manifests, self.account = manifests, account

    def _may(self, question: AccessQuery) -> bool | None:
        return any(_allows(rule, question) for rule in self._rules(question.namespace))

    def _rules(self, namespace: str) -> Iterator[Mapping[str, Any]]:
        """Yield the rules of all bindings that apply in `namespace` (kubernetes, plugin/pkg/auth/authorizer/rbac)."""
        roles = {_key(one): one["rules"] for one in self.manifests if "rules" in one}
        for one in self.manifests:
            subjects = [subject["name"] for subject in one.get("subjects", ())]
            place = one["metadata"].get("namespace", "")
            if self.account in subjects and place in ("", namespace):
                yield from roles[one["roleRef"]["kind"], place, one["roleRef"]["name"]]


def _key(manifest: Mapping[str, Any]) -> tuple[str, str, str]:
    metadata = manifest["metadata"]
    return manifest["kind"], metadata.get("namespace", ""), metadata["name"]


def _allows(rule: Mapping[str, Any], question: AccessQuery) -> bool:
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


def _covers(wide: AccessQuery, one: AccessQuery) -> bool:
    same = (wide.verb, wide.resource, wide.group, wide.subresource)
    return (
        same == (one.verb, one.resource, one.group, one.subresource)
        and wide.namespace in ("", one.namespace)
        and wide.name in ("", one.name)
    )
