"""Find what keeps single phases from running on a cluster, with preflight's own checks. Nothing is changed."""

import os
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.access.kube.job import build_namespace_manifests
from stressor.access.kube.model import Kube
from stressor.access.kube.scheduling import SCHEDULING_CHECK
from stressor.access.ssh.base import Connect
from stressor.access.ssh.query import (
    get_value,
    query_host,
    run_on_hosts,
)
from stressor.access.state.lifeline import get_state_dir
from stressor.base.common.checks import CheckFinding, CheckLevel, HostCheck, ScriptOutput, evaluate_check
from stressor.base.common.framing import HostQuery
from stressor.base.common.run_options import RunOptions
from stressor.base.model.hosts import Host
from stressor.base.model.plans import Phase
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.load.plan.fitting import ObstaclesByPhase, plan_phases
from stressor.load.plan.level_service import HOST_DEADLINE_S, MAX_CONCURRENT_LOGINS
from stressor.load.plan.obstacles import Obstacle, get_suite_argument, list_storage_obstacles, needs_probe
from stressor.load.plan.search_ranges import is_capacity_search
from stressor.load.plan.service import API_DEADLINE_S, PlanSource
from stressor.load.preflight.checks import admission, capacity, etcd_snapshot, images, rbac, scratch, selinux, storage
from stressor.load.preflight.cluster_collector import ClusterChecker, list_load_locations, query_storage_isolation
from stressor.load.preflight.image_collector import RuntimeInspector
from stressor.load.preflight.readings import ClusterReadings
from stressor.measure.registry import get_workload
from stressor.safety.etcd.maintenance.snapshot import find_latest_snapshot_time, get_snapshot_dir

_API_CHECKS = frozenset(
    {
        SCHEDULING_CHECK,
        rbac.RBAC_CHECK,
        images.IMAGES_CHECK,
        storage.STORAGE_CLASS_CHECK,
        capacity.QUOTA_CHECK,
        admission.ADMISSION_CHECK,
    }
)
_PHASE_FAILURE_CODES = frozenset(
    {
        "permission-denied",
        "admission-rejected",
        "security-level-changed",
        "taint-not-tolerated",
        "node-cordoned",
        "quota-exceeded",
        "node-capacity-insufficient",
        "pods-do-not-fit",
        "storage-class-missing",
        "image-tool-missing",
        "selinux-label-wrong",
        "snapshot-required",
        scratch.MISSING_CODE,
    }
)
"""Failures that say only that one kind of load does not suit the cluster. Any other failure, and any request without
an answer, leaves the phase in the plan, and preflight then refuses the whole run."""
_PROBE_DENIED_CODE = "probe-not-allowed"
_JOB_REJECTED_CODE = "dry-run-rejected-in-substitute"
_MAX_REASONS = 2
"""For each check. A role that lacks one kind's permissions gives a finding for each resource."""


@dataclass(frozen=True, slots=True)
class ObstacleFinder:
    """Finds the obstacles of phases that are planned like those of `source`."""

    source: PlanSource
    options: RunOptions
    kube: Kube
    connect: Connect
    readings: ClusterReadings = field(default_factory=ClusterReadings)

    def find_obstacles(self, phases: Sequence[Phase]) -> ObstaclesByPhase:
        optional = [phase for phase in phases if phase.is_optional]
        # Usually every check passes, and one round for all phases shows that.
        failed_checks = {finding.check for finding in self._run_api_checks(optional, _API_CHECKS)}
        if admission.ADMISSION_CHECK in failed_checks and self._is_restricted_namespace_rejected():
            # That concerns every run, so it must not look like an obstacle of each phase. Preflight reports it once.
            failed_checks.remove(admission.ADMISSION_CHECK)
        obstacles = {}
        for phase in phases:
            findings: list[CheckFinding] = []
            if phase.is_optional:
                findings += self._run_api_checks((phase,), failed_checks)
                findings += self._run_host_checks(phase)
            obstacles[phase.name] = (*self._check_storage(phase), *self._build_obstacles(phase, findings))
        return obstacles

    def lacks_permission(self, phase: Phase) -> bool:
        return any(finding.code == "permission-denied" for finding in self._run_api_checks((phase,), {rbac.RBAC_CHECK}))

    def _is_restricted_namespace_rejected(self) -> bool:
        """Return whether admission rejects even the namespace of load that needs no privilege."""
        plan = self.source.plan
        namespace, *_ = build_namespace_manifests(run=plan.run, namespace=plan.namespace, jobs=1, host_path=False)
        (dry_run,) = self.kube.dry_run((namespace,), deadline_s=API_DEADLINE_S)
        return dry_run.accepted is False

    def _run_api_checks(self, phases: Sequence[Phase], names: Collection[str]) -> list[CheckFinding]:
        """Return the findings that keep one of the phases from running."""
        if not phases or not names:
            return []
        inventory, plan = self.source.inventory, plan_phases(self.source, phases)
        runtimes = RuntimeInspector(inventory, get_state_dir(os.environ))
        findings = ClusterChecker(inventory, plan, names.__contains__, runtimes=runtimes).check_cluster(self.kube)
        warning_codes = set()
        if any(map(needs_probe, phases)):
            warning_codes.add(_PROBE_DENIED_CODE)
        if any(capacity.get_step_requirements(step).privileged_feature for step in plan.steps):
            # Policies against hostPath and hostNetwork cover all namespaces. A rejected Job would stop the whole run.
            warning_codes.add(_JOB_REJECTED_CODE)
        return [finding for finding in findings if _is_phase_failure(finding) or finding.code in warning_codes]

    def _run_host_checks(self, phase: Phase) -> list[CheckFinding]:
        inventory = self.source.inventory
        paths = selinux.map_host_paths(plan_phases(self.source, (phase,)))
        hosts = [inventory.get_host(name) for name in paths]
        findings = self._check_hosts(scratch.ScratchCheck(paths), hosts)
        findings += self._check_hosts(selinux.SelinuxCheck(paths), hosts)
        is_exempt = inventory.disposable or inventory.workers_only or etcd_snapshot.NAME in self.options.accepted
        if get_workload(phase.kind).touches_storage and not is_exempt:
            on_members = self._check_hosts(etcd_snapshot, list_etcd_hosts(inventory.hosts))
            taken_unix_s = find_latest_snapshot_time(get_snapshot_dir(get_state_dir(os.environ), inventory.cluster))
            findings += etcd_snapshot.check_cluster_snapshot(on_members, taken_unix_s, time.time(), needed=True)
        return list(filter(_is_phase_failure, findings))

    def _check_hosts(self, check: HostCheck, hosts: Iterable[Host]) -> list[CheckFinding]:
        outputs = run_on_hosts(partial(self._run_script, check), hosts, MAX_CONCURRENT_LOGINS)
        return [finding for output in outputs.values() for finding in evaluate_check(check, output)]

    def _run_script(self, check: HostCheck, host: Host) -> ScriptOutput:
        query, sent_unix_s = HostQuery(check.build_command(host), str), time.time()
        text = get_value(query_host(lambda host: self.connect(host, 0), host, query, HOST_DEADLINE_S))
        return ScriptOutput(host.name, text, sent_unix_s, time.time())

    def _check_storage(self, phase: Phase) -> Iterator[Obstacle]:
        if not get_workload(phase.kind).touches_storage or not (phase.is_optional or is_capacity_search(phase)):
            return
        inventory, reason = self.source.inventory, self.options.accept_unknown_storage
        locations = list_load_locations(replace(self.source.suite, phases=(phase,)))
        result = query_storage_isolation(locations, inventory, reason, lambda host: self.connect(host, 0))
        self.readings.storage_pairs += result.pairs
        yield from list_storage_obstacles(phase, result.pairs, inventory, reason)

    def _build_obstacles(self, phase: Phase, findings: Sequence[CheckFinding]) -> Iterator[Obstacle]:
        for check in dict.fromkeys(finding.check for finding in findings):
            obstacles = dict.fromkeys(self._build_obstacle(phase, f) for f in findings if f.check == check)
            yield from list(obstacles)[:_MAX_REASONS]

    def _build_obstacle(self, phase: Phase, finding: CheckFinding) -> Obstacle:
        text = f"{finding.host}: {finding.text}" if finding.host else finding.text
        if finding.code == scratch.MISSING_CODE:
            prepare = self.options.format_cluster_command("preflight", "--prepare", get_suite_argument(self.source))
            return Obstacle(text, commands=(prepare,))
        if finding.code == "snapshot-required":
            return Obstacle(text, commands=(self.options.format_cluster_command("etcd", "snapshot"),))
        if finding.code == _JOB_REJECTED_CODE:
            reason = "admission rejects its Job, which uses hostPath or hostNetwork: exempt the stressor-* namespaces"
            # The dry run is made in another namespace, so it cannot see the exemption.
            return Obstacle(reason, settings=(f"{phase.name}.optional=false",))
        if finding.code == _PROBE_DENIED_CODE:
            return Obstacle(f"it needs the latency probe, which lacks a permission: {finding.remedy}")
        if finding.settings:
            return Obstacle(text, settings=finding.settings)
        return Obstacle(f"{text}: {finding.remedy}")


def _is_phase_failure(finding: CheckFinding) -> bool:
    return finding.level is CheckLevel.FAIL and finding.code in _PHASE_FAILURE_CODES
