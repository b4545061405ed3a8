"""`stressor etcd restore --verify`: check a cluster that the operator has restored with the printed steps."""

import shlex
import time
from contextlib import closing

from stressor.base.errors import ExitCode
from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.model.diagnosis import ClusterState
from stressor.safety.etcd.output import print_progress
from stressor.safety.etcd.recover.cluster_view import has_quorum
from stressor.safety.etcd.recover.restore_steps.control_plane import build_kubernetes_check_steps
from stressor.safety.etcd.recover.restore_steps.model import RestoreAction
from stressor.safety.etcd.restore.executor import StageChecker, list_stages
from stressor.safety.etcd.restore.host_checks import PERFORMED_DISTROS
from stressor.safety.etcd.restore.planner import is_etcd_only, list_api_hosts, list_kubelet_hosts
from stressor.safety.etcd.restore.refusals import list_inspection_timeouts
from stressor.safety.etcd.restore.render import (
    ACTION_TITLES,
    ENCRYPTION_NOTE,
    STANDBY_SCOPE,
    RestoreResult,
    describe_checks,
)
from stressor.safety.etcd.restore.survey import RestoreRequest, inspect_hosts, list_answering_hosts
from stressor.safety.etcd.restore.verification import list_unverified_etcd

_SCOPE = ("not checked: the restored revision, and whether restored stressor Jobs are suspended", STANDBY_SCOPE)


def verify_restore(request: RestoreRequest) -> RestoreResult:
    """Check the members' hashes, each API server, the reachable nodes, the controller manager and the scheduler."""
    target, powered_off = request.target, request.choice.powered_off
    hosts = [host for host in target.hosts if host.name not in powered_off]
    print_progress(f"VERIFY    {target.cluster}  {len(hosts)} hosts over SSH")
    # Only the longer diagnosis compares the hashes of a large database.
    facts = request.collect_facts(hosts, True)
    diagnosis = diagnose_cluster(facts, now_unix_s=time.time())
    if problems := list_unverified_etcd(diagnosis, facts):
        is_broken = not has_quorum(facts) or diagnosis.cluster in (ClusterState.SPLIT, ClusterState.CORRUPT)
        exit_code = ExitCode.FAILED if is_broken else ExitCode.UNVERIFIED_HOSTS
        next_step = shlex.join(("stressor", "diagnose", *target.cli_args))
        return RestoreResult(exit_code, "etcd is not verified", next_step, "verify", problems)

    others = [host.name for host in target.other_hosts if host.name not in powered_off]
    api_only_hosts = [host for host in others if host in target.control_plane_hosts]
    is_performed = facts[0].distro in PERFORMED_DISTROS
    with closing(request.open_connections()) as connections:
        serving = [member for member in facts if not is_etcd_only(member, is_performed=is_performed)]
        inspections, failures = inspect_hosts(connections, serving, api_only_hosts)
        api_hosts = list_api_hosts(inspections, is_performed=is_performed)
        api_names = [api_host.host for api_host in api_hosts]
        problems = [f"{host} could not be inspected: {failure}" for host, failure in failures.items()]
        problems += list_inspection_timeouts(inspections)
        problems += [f"{api_host.host} has no kubectl or kubeconfig" for api_host in api_hosts if not api_host.kubectl]
        declared_hosts = [host for host in powered_off if host in connections.hosts]
        for host in list_answering_hosts(connections, declared_hosts):
            problems.append(f"{host} answers, and may run an old member. Power it off, or remove its --powered-off")
        for host, inspection in inspections.items():
            # The checks below would pass with the controllers of another host.
            if inspection.blocking_files:
                problems.append(f"{host} is still stopped by a restore: {', '.join(inspection.blocking_files)}")
            if inspection.claim is not None:
                problems.append(f"{host} is claimed by the unfinished restore {inspection.claim}")
        for host in target.control_plane_hosts:
            if host in inspections and host not in api_names and not inspections[host].timed_out_programs:
                problems.append(f"{host} has no API server. Its manifest may still be parked")
        if problems or not api_hosts:
            verdict = "etcd is healthy, but the control plane is not verified"
            return RestoreResult(ExitCode.UNVERIFIED_HOSTS, verdict, problems=problems or ["no API server was found"])

        # RKE2 and k3s start the kubelet themselves, so each of their servers is a node.
        nodes = list_kubelet_hosts(api_hosts, inspections) if is_performed else list(api_names)
        nodes += list_answering_hosts(connections, [host for host in others if host not in api_only_hosts])
        checker, warnings = StageChecker(connections, request.start_limit_s), list[str]()
        for stage in list_stages(build_kubernetes_check_steps(api_hosts)):
            if problems := checker.check_kubernetes(stage, nodes, warnings.append):
                return _report_failed_check(stage[0].action, problems, warnings)
    verdict = f"verified: {describe_checks([member.host for member in facts], len(api_hosts), len(nodes))}"
    return RestoreResult(ExitCode.PASS, verdict, warnings=warnings, scope=_SCOPE)


def _report_failed_check(action: RestoreAction, problems: list[str], warnings: list[str]) -> RestoreResult:
    verdict = f"etcd is healthy, but stressor could not {ACTION_TITLES[action]}"
    next_step = "correct this, and run this command again"
    notes = [ENCRYPTION_NOTE] if action is RestoreAction.CHECK_SECRETS else []
    return RestoreResult(ExitCode.UNVERIFIED_HOSTS, verdict, next_step, action, problems, warnings, notes)
