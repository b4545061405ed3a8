"""The `in-use` profile: a staging cluster with broken nodes, admission rules and another team's pods."""

import json
import sys
from contextlib import closing
from functools import partial
from http import HTTPStatus

from stressor.access.kube.parse import NAMESPACES_PATH, NODES_PATH, get_collection_path, get_kind_path
from stressor.base.common.polling import poll_while
from stressor.lab import admission, patch_webhook
from stressor.lab.access import certificates, home, kubectl, services
from stressor.lab.access import in_use_objects as objects
from stressor.lab.access.admin_api import AdminConnection, ApiRequest, send_concurrently
from stressor.lab.errors import LabError
from stressor.lab.faults import RunningLab
from stressor.lab.paths import CONTROL_ADDRESS, select_control_plane
from stressor.lab.state import write_atomic

_WEBHOOK_NAME = "sidecar.lab.invalid"
_WEBHOOK_PORT = 8444
_OUTSIDE_KUBE_SYSTEM = {
    "namespaceSelector": {
        "matchExpressions": [{"key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": ["kube-system"]}]
    }
}
_NAMESPACES = (objects.TEAM_NAMESPACE, objects.QUEUE_NAMESPACE)
_WAIT_LIMIT_S = 60.0
_POLL_INTERVAL_S = 0.5


def set_up(lab: RunningLab) -> None:
    nodes = objects.build_nodes(lab.state.record.facts["kubernetes"])
    send_concurrently(lab, [ApiRequest("POST", NODES_PATH, node) for node in nodes], {HTTPStatus.CREATED})
    for name in _NAMESPACES:
        kubectl.apply(lab, *objects.build_namespace(name))
    # These come before the webhook, which would be called for each.
    _create_pods(lab, [objects.build_queued_pod(name) for name in objects.QUEUED_POD_NAMES])
    _install_admission(lab)
    _start_team_pods(lab)
    home.write_kubeconfig(lab)
    home.write_direct_ssh_files(lab, former_hosts=(objects.DEAD_WORKER,))


def tear_down(lab: RunningLab) -> None:
    # Admission goes first. The webhook's process has been stopped, so no pod can be created while it is registered.
    _delete_objects(
        lab,
        f"mutatingwebhookconfiguration/{_WEBHOOK_NAME}",
        f"validatingadmissionpolicybinding/{admission.OWNER_POLICY}",
        f"validatingadmissionpolicy/{admission.OWNER_POLICY}",
        f"node/{objects.DEAD_WORKER.name}",
        f"node/{objects.WINDOWS_WORKER.name}",
        f"namespace/{objects.TEAM_NAMESPACE}",
    )
    # The namespace controller would delete these one at a time, with two etcd writes for each.
    pods_path = get_kind_path("Pod", objects.QUEUE_NAMESPACE)
    deletions = [ApiRequest("DELETE", f"{pods_path}/{name}") for name in objects.QUEUED_POD_NAMES]
    send_concurrently(lab, deletions, {HTTPStatus.OK, HTTPStatus.NOT_FOUND})
    _delete_objects(lab, f"namespace/{objects.QUEUE_NAMESPACE}")
    list_namespaces = partial(kubectl.run, lab, "get", "namespace", *_NAMESPACES, "--ignore-not-found", "-o", "name")
    if remaining := poll_while(list_namespaces, _WAIT_LIMIT_S, _POLL_INTERVAL_S):
        raise LabError(f"not deleted within {_WAIT_LIMIT_S:g} s: {', '.join(remaining.split())}")


def _delete_objects(lab: RunningLab, *references: str) -> None:
    kubectl.run(lab, "delete", "--ignore-not-found", "--wait=false", *references)


def _create_pods(lab: RunningLab, pods: list[admission.Manifest]) -> None:
    send_concurrently(lab, [ApiRequest("POST", get_collection_path(pod), pod) for pod in pods], {HTTPStatus.CREATED})


def _install_admission(lab: RunningLab) -> None:
    """Start the sidecar injector, add the owner policy, and wait until every API server applies both."""
    authority = certificates.create_authority(_WEBHOOK_NAME)
    key_pair = certificates.issue_certificate(authority, CONTROL_ADDRESS)
    key_file = lab.paths.access / "sidecar-webhook.pem"
    write_atomic(key_file, key_pair.certificate + key_pair.key, 0o600)
    patch = json.dumps(admission.build_sidecar_patch(lab.state.record.facts["load_image"]))
    argv = (sys.executable, "-m", patch_webhook.__name__, CONTROL_ADDRESS, str(_WEBHOOK_PORT), str(key_file), patch)
    services.start_service(lab, "sidecar-webhook", argv, lambda: services.is_port_open(CONTROL_ADDRESS, _WEBHOOK_PORT))

    url = f"https://{CONTROL_ADDRESS}:{_WEBHOOK_PORT}/"
    settings = {"rules": [admission.build_create_rule(("",), ("pods",))], "failurePolicy": "Fail"}
    webhook = admission.build_webhook_configuration(
        "MutatingWebhookConfiguration", _WEBHOOK_NAME, url, authority.certificate, {**settings, **_OUTSIDE_KUBE_SYSTEM}
    )
    kubectl.apply(lab, webhook, *admission.build_owner_policy(("namespaces", "jobs", "pods"), _OUTSIDE_KUBE_SYSTEM))
    for host in select_control_plane(lab.state.record.hosts):
        with closing(AdminConnection(lab, host)) as connection:
            missing = poll_while(partial(_find_missing_admission, connection), _WAIT_LIMIT_S, _POLL_INTERVAL_S)
        if missing:
            raise LabError(f"the API server of {host.name} did not apply {missing} within {_WAIT_LIMIT_S:g} s")


def _find_missing_admission(connection: AdminConnection) -> str:
    """Return the rule that a dry run does not show yet, or ""."""
    unowned = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "unowned"}}
    request = ApiRequest("POST", f"{NAMESPACES_PATH}?dryRun=All", unowned)
    status, _ = connection.send(request, {HTTPStatus.CREATED, HTTPStatus.UNPROCESSABLE_ENTITY})
    if status == HTTPStatus.CREATED:
        return "the owner policy"
    pod = objects.build_queued_pod("dry-run")
    _, body = connection.send(ApiRequest("POST", f"{get_collection_path(pod)}?dryRun=All", pod), {HTTPStatus.CREATED})
    names = [container["name"] for container in json.loads(body)["spec"]["containers"]]
    return "" if admission.SIDECAR_NAME in names else "the sidecar webhook"


def _start_team_pods(lab: RunningLab) -> None:
    pods: list[admission.Manifest] = []
    for host in lab.state.record.hosts:
        if host.worker_only:
            pods += [objects.build_team_pod(host, number) for number in range(objects.TEAM_PODS_PER_WORKER)]
    _create_pods(lab, pods)
    if unready := poll_while(partial(_list_unready_team_pods, lab), _WAIT_LIMIT_S, _POLL_INTERVAL_S):
        names = ", ".join(unready)
        raise LabError(f"pods in namespace {objects.TEAM_NAMESPACE} are not Ready after {_WAIT_LIMIT_S:g} s: {names}")


def _list_unready_team_pods(lab: RunningLab) -> list[str]:
    pod_list = json.loads(kubectl.run(lab, "get", "pods", "--namespace", objects.TEAM_NAMESPACE, "-o", "json"))
    unready = []
    for pod in pod_list["items"]:
        statuses = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", ())}
        if statuses.get("Ready") != "True":
            unready.append(pod["metadata"]["name"])
    return unready
