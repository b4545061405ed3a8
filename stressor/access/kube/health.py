"""Parse the objects that show a cluster's health without load: the pods of kube-system, and admission webhooks."""

from collections.abc import Mapping

from stressor.access.kube.model import ContainerHealth, PodHealth, PodWebhook
from stressor.access.kube.parse import ApiObject, find_condition, get_metadata, is_selected_by_labels, parse_unix_s


def parse_pod_health(pod: ApiObject) -> PodHealth:
    meta, status = get_metadata(pod), pod.get("status") or {}
    ready = find_condition(status, "Ready")
    # A pod that is not scheduled has no Ready condition.
    changed = ready.get("lastTransitionTime") or meta.get("creationTimestamp")
    containers = (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ()))
    return PodHealth(
        name=meta.get("name", ""),
        node=(pod.get("spec") or {}).get("nodeName") or "",
        is_pending=status.get("phase") == "Pending",
        is_terminating="deletionTimestamp" in meta,
        is_job=any(owner.get("kind") == "Job" for owner in meta.get("ownerReferences") or ()),
        unready_since_unix_s=None if ready.get("status") == "True" else parse_unix_s(changed),
        containers=tuple(map(_parse_container_health, containers)),
    )


def _parse_container_health(status: ApiObject) -> ContainerHealth:
    state, last_run = status.get("state") or {}, (status.get("lastState") or {}).get("terminated") or {}
    return ContainerHealth(
        is_ready=status.get("ready") is True,
        restarts=status.get("restartCount") or 0,
        is_backing_off=(state.get("waiting") or {}).get("reason") == "CrashLoopBackOff",
        has_failed=bool((state.get("terminated") or {}).get("exitCode")),
        running_since_unix_s=parse_unix_s((state.get("running") or {}).get("startedAt")),
        last_started_unix_s=parse_unix_s(last_run.get("startedAt")),
        last_finished_unix_s=parse_unix_s(last_run.get("finishedAt")),
    )


def is_required_for_pods(webhook: ApiObject) -> bool:
    """Return whether the namespaces that a webhook selects get no new pod while its Service is down.

    One with an objectSelector or matchConditions does not count, because they may exempt its own pods.
    """
    if webhook.get("failurePolicy", "Fail") != "Fail" or not _get_service_namespace(webhook):
        return False
    if any((webhook.get("objectSelector") or {}).values()) or webhook.get("matchConditions"):
        return False
    return any(map(_matches_pod_creation, webhook.get("rules") or ()))


def _matches_pod_creation(rule: ApiObject) -> bool:
    wanted = {"operations": "CREATE", "apiGroups": "", "apiVersions": "v1", "resources": "pods"}
    for key, value in wanted.items():
        if {value, "*", "*/*"}.isdisjoint(rule.get(key) or ()):
            return False
    return rule.get("scope") != "Cluster"


def _get_service_namespace(webhook: ApiObject) -> str:
    return str(((webhook.get("clientConfig") or {}).get("service") or {}).get("namespace", ""))


def parse_pod_webhook(
    configuration: str, webhook: ApiObject, labels_by_namespace: Mapping[str, Mapping[str, str]]
) -> PodWebhook:
    selector = webhook.get("namespaceSelector") or {}
    selected = (name for name, labels in labels_by_namespace.items() if is_selected_by_labels(selector, labels))
    return PodWebhook(configuration, webhook.get("name", ""), _get_service_namespace(webhook), tuple(selected))
