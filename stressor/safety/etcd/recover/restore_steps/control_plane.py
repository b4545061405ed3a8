"""The steps of a restore that stop, start and check Kubernetes."""

from collections.abc import Iterator, Sequence

from stressor.safety.etcd.recover.restore_steps import services
from stressor.safety.etcd.recover.restore_steps.commands import build_shell_command
from stressor.safety.etcd.recover.restore_steps.model import (
    ApiHost,
    Argv,
    HostGroup,
    RestoreAction,
    RestoreInputs,
    RestoreStep,
)

RUN_LABEL = "stressor.dev/run"
"""The label of stressor's Jobs. Emergency commands may not import it from `stressor.access.kube` (I6)."""
API_SERVER = "kube-apiserver"
CONTROLLERS = ("kube-controller-manager", "kube-scheduler")
KUBERNETES_CHECKS = (
    RestoreAction.CHECK_WRITE,
    RestoreAction.CHECK_SECRETS,
    RestoreAction.CHECK_READY,
    RestoreAction.CHECK_NODES,
    RestoreAction.CHECK_CONTROLLERS,
)

_JOB_FORMAT = (
    "{range .items[*]}{.metadata.namespace} {.metadata.name} suspend={.spec.suspend} "
    '{.status.conditions[?(@.status=="True")].type}{"\\n"}{end}'
)
_SUSPEND_JOBS = (
    'label=$1 format=$2 patch=$3; shift 3; jobs=$("$@" get jobs -A -l "$label" -o "$format") || exit; '
    # A Job that can start no pod is left alone: an admission webhook that is still down could reject the patch.
    'echo "$jobs" | while read -r namespace name state; do '
    'case $state in "" | suspend=true* | *Complete* | *Failed*) ;; '
    '*) "$@" -n "$namespace" patch job "$name" -p "$patch" || exit ;; esac; done'
)
_WRITE_OBJECT = (
    'name=$1-$(cat /proc/sys/kernel/random/uuid); shift; "$@" -n kube-system create configmap "$name" && '
    '"$@" -n kube-system delete --wait=false configmap "$name"'
)
_NODE_FORMAT = (
    '{range .items[*]}node {.metadata.name} ready={.status.conditions[?(@.type=="Ready")].status} '
    '{.status.addresses[*].address}{"\\n"}{end}'
)
_LEASE_FORMAT = '{range .items[*]}lease {.metadata.name} {.spec.renewTime}{"\\n"}{end}'
_POD_FORMAT = (
    '{range .items[*]}pod {.metadata.labels.component} ready={.status.conditions[?(@.type=="Ready")].status}'
    '{"\\n"}{end}'
)
_LIST_SECRETS = '"$@" get secrets -A >/dev/null'
"""The API server decrypts each Secret to build this table, and sends none of their values."""
_CHECK_READY = (
    'answer=$("$@" get --raw /readyz 2>&1) || '
    r"""{ printf '%s\n' "$answer" | grep -o '\[-\][^ ]* failed' || printf '%s\n' "$answer"; false; } >&2"""
)
_LIST_PROCESSES = (
    # Only the host's network namespace: a pod may run another cluster's control plane.
    'for name; do for pid in $(pgrep --ns $$ --nslist net -f "^([^ ]*/)?$name( |$)"); do '
    'echo "process $name $(ps -ww -o etimes= -o args= -p "$pid")"; done; done'
)


def build_control_plane_stop_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    for api_host in inputs.api_hosts:
        description = "stop the API server, controller manager and scheduler, whose caches would outlive the restore"
        if not api_host.kubectl:
            description += ". Where they are systemd units, stop and later start those instead"
        if api_host.units:
            commands = services.build_unit_stop(api_host.units)
        else:
            components = (API_SERVER, *CONTROLLERS)
            commands = services.build_pod_stop(inputs.restore_id, components)
            commands.append(services.build_process_kill(components))
        yield RestoreStep(RestoreAction.STOP_CONTROL_PLANE, (api_host.host,), description, tuple(commands))


def build_control_plane_start_steps(inputs: RestoreInputs) -> Iterator[RestoreStep]:
    for api_host in inputs.api_hosts:
        commands = _build_component_start(inputs, api_host, (API_SERVER,))
        yield RestoreStep(RestoreAction.START_API_SERVERS, (api_host.host,), "start the API server", commands)
    # The Job controller is still stopped, so it cannot create pods for a restored Job (I3).
    yield from build_suspend_steps(inputs.api_hosts)
    for api_host in inputs.api_hosts:
        if commands := _build_component_start(inputs, api_host, CONTROLLERS):
            description = "start the controller manager and the scheduler"
            yield RestoreStep(RestoreAction.START_CONTROLLERS, (api_host.host,), description, commands)
    if inputs.node_hosts:
        restart = ("systemctl", "restart", services.KUBELET_UNIT)
        yield RestoreStep(RestoreAction.RESTART_KUBELETS, inputs.node_hosts, "restart the kubelet", (restart,))


def _build_component_start(inputs: RestoreInputs, api_host: ApiHost, components: Sequence[str]) -> tuple[Argv, ...]:
    if not api_host.units:
        return tuple(services.build_pod_start(inputs.restore_id, components))
    units = [unit for unit in api_host.units if unit.removesuffix(".service") in components]
    return tuple(services.build_unit_start(units)) if units else ()


def _list_kubectl_commands(api_hosts: Sequence[ApiHost]) -> list[tuple[str, Argv]]:
    """Return where kubectl runs, and how. If no host was inspected, the operator uses their own."""
    commands = [(api_host.host, api_host.kubectl) for api_host in api_hosts if api_host.kubectl]
    return commands or [(HostGroup.OPERATOR, ("kubectl",))]


def build_suspend_steps(api_hosts: Sequence[ApiHost]) -> Iterator[RestoreStep]:
    description = "once this cluster's API answers, suspend the stressor Jobs that the restore brought back"
    for host, kubectl in _list_kubectl_commands(api_hosts):
        arguments = (RUN_LABEL, f"jsonpath={_JOB_FORMAT}", '{"spec":{"suspend":true}}', *kubectl)
        command = build_shell_command(_SUSPEND_JOBS, *arguments)
        yield RestoreStep(RestoreAction.SUSPEND_JOBS, (host,), description, (command,))


def build_kubernetes_check_steps(api_hosts: Sequence[ApiHost]) -> Iterator[RestoreStep]:
    kubectl_commands = _list_kubectl_commands(api_hosts)
    for host, kubectl in kubectl_commands:
        command = build_shell_command(_WRITE_OBJECT, "stressor-restore", *kubectl)
        yield RestoreStep(RestoreAction.CHECK_WRITE, (host,), "check that the API server accepts a write", (command,))
    # A missing encryption key also fails /readyz, which withholds the reason. So the Secrets come first.
    for host, kubectl in kubectl_commands:
        command = build_shell_command(_LIST_SECRETS, *kubectl)
        yield RestoreStep(RestoreAction.CHECK_SECRETS, (host,), "check that the Secrets can be decrypted", (command,))
    for host, kubectl in kubectl_commands:
        command = build_shell_command(_CHECK_READY, *kubectl)
        yield RestoreStep(RestoreAction.CHECK_READY, (host,), "check that the API server is ready", (command,))
    description = "check that the nodes are Ready and renew their leases. The restored status alone proves nothing"
    for host, kubectl in kubectl_commands:
        commands = (
            (*kubectl, "get", "nodes", "-o", f"jsonpath={_NODE_FORMAT}"),
            (*kubectl, "-n", "kube-node-lease", "get", "leases", "-o", f"jsonpath={_LEASE_FORMAT}"),
        )
        yield RestoreStep(RestoreAction.CHECK_NODES, (host,), description, commands)
    for host, kubectl in kubectl_commands:
        yield _build_controller_check_step(host, kubectl)


def _build_controller_check_step(host: str, kubectl: Argv) -> RestoreStep:
    # Their /healthz is not requested: its certificate cannot be verified, and it passes without an API server.
    get = (*kubectl, "-n", "kube-system", "get")
    commands = [
        (*get, "leases", "-o", f"jsonpath={_LEASE_FORMAT}"),
        (*get, "pods", "-l", "tier=control-plane", "-o", f"jsonpath={_POD_FORMAT}"),
    ]
    if host != HostGroup.OPERATOR:
        commands.append(build_shell_command(_LIST_PROCESSES, *CONTROLLERS))
    description = (
        "check that the controller manager and the scheduler renew their leases, or without leader election, "
        "that they keep running"
    )
    return RestoreStep(RestoreAction.CHECK_CONTROLLERS, (host,), description, tuple(commands))
