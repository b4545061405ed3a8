"""Authorization attributes of a request, derived from its method and path as the API server does."""

from collections.abc import Callable, Mapping
from typing import Any

from stressor.kube.model import AccessQuery
from stressor.kube.transport import KubeRequest

_VERBS = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}


def derive_access_attributes(request: KubeRequest) -> AccessQuery | None:
    """Return the access that `request` needs, or None for public paths (/apis, /readyz).

    A Namespace object counts as inside itself (apiserver/pkg/endpoints/request).
    """
    if request.path == "/metrics":
        return AccessQuery("get", request.path)
    parts = request.path.strip("/").split("/")
    if parts[:1] == ["api"] and len(parts) > 2:
        group, rest = "", parts[2:]
    elif parts[:1] == ["apis"] and len(parts) > 3:
        group, rest = parts[1], parts[3:]
    else:
        return None
    namespace = rest[1] if rest[0] == "namespaces" and len(rest) > 1 else ""
    if namespace and len(rest) > 2:
        rest = rest[2:]
    resource, name, subresource = (*rest, "", "")[:3]
    read = "watch" if request.query.get("watch") else "list"
    verb = _VERBS.get(request.method) or ("get" if name else read)
    return AccessQuery(verb, resource, group, subresource, namespace, name)


def answer_access_review(review: Mapping[str, Any], is_allowed: Callable[[AccessQuery], bool | None]) -> dict[str, Any]:
    """Fill in the status of a SelfSubjectAccessReview. `is_allowed` returns None for an authorizer error."""
    path = review["spec"].get("nonResourceAttributes")
    if path is None:
        question = AccessQuery(**review["spec"]["resourceAttributes"])
    else:
        question = AccessQuery(path["verb"], path["path"])
    allowed = is_allowed(question)
    status: dict[str, Any] = {"allowed": bool(allowed)}
    if allowed is None:
        status["evaluationError"] = "webhook authorizer: connection refused"
    return {**review, "status": status}
