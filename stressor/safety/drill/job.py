"""Drill with real Jobs on each load host: one killed by the guard, one ended by the image's entry point.

Unlike a canary, this tests pod marks and the container runtime. The Jobs start as in a run: cluster lock held, every
host armed, a separate namespace and all deadlines set. The namespace is deleted afterwards. If the API does not answer,
the result is unknown.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from stressor.access.config.load_image import select_load_image
from stressor.access.kube.job import (
    LoadRequirements,
    Manifest,
    build_job_manifest,
    build_job_name,
    build_namespace_manifests,
)
from stressor.access.kube.job_inspector import JobInspector
from stressor.access.kube.model import Kube, PodFacts, drop_surplus_pods
from stressor.access.kube.node_tolerations import fetch_node_tolerations
from stressor.access.kube.pod_admission import PodAdmission
from stressor.access.kube.pull_secret import PullSecret
from stressor.access.kube.throttling import repeat_while_throttled
from stressor.access.ssh.base import Remote
from stressor.access.ssh.connect import connect
from stressor.base.common.clock import BootClock, Clock
from stressor.base.common.polling import poll_until
from stressor.base.errors import ConfigError, KubeError, LockHeld, Refused
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.outcomes import PROVEN, HostState
from stressor.base.model.plans import Step
from stressor.base.model.signals import Toleration
from stressor.engine.controller.pod_start import describe_cause
from stressor.safety.abort.factory import create_ssh_killer
from stressor.safety.abort.kill import SshKiller
from stressor.safety.cluster.connect import fetch_hostname_labels, open_cluster
from stressor.safety.cluster.identity import verify_cluster_identity
from stressor.safety.cluster.lock import ClusterLock, get_lock_holder_id
from stressor.safety.cluster.pull_secret import load_pull_secret
from stressor.safety.drill.guard import DrillGuard, NotTestedError, arm_drill_guard
from stressor.safety.drill.model import Backstop, BackstopResult, DrillVerdict, KillReport, find_kill_problem
from stressor.safety.drill.workers import INTERRUPTED_DETAIL, DrillWorkers
from stressor.safety.guard.cleanup import clean_up_host
from stressor.safety.guard.protocol import find_boot_id_problem
from stressor.safety.guard.script import KILL_LIMIT_S

API_DEADLINE_S = 5.0
KILLED_STEP, EXPIRING_STEP = 0, 1
"""Step indexes of the Job that is killed and of the Job that its entry point ends."""
TIMEOUT_EXIT_CODES = frozenset({124, 143})
"""Exit codes of timeout(1) in coreutils and in busybox."""


@dataclass(frozen=True, slots=True)
class JobDrillTimeouts:
    """Timeouts in seconds.

    `pod_s`: from Job creation until the guard sees its process. `entry_s`: the entry point's timeout, long enough for a
    pod to start. `load_s`: the Jobs' deadline. `exit_s`: from the entry point's timeout until the API reports the exit.
    `delete_s`: namespace deletion.
    """

    api_s: float = API_DEADLINE_S
    arm_s: float = 25.0
    pod_s: float = 30.0
    entry_s: float = 12.0
    load_s: float = 75.0
    exit_s: float = 10.0
    proof_s: float = KILL_LIMIT_S
    delete_s: float = 30.0
    interrupted_delete_s: float = 3.0
    poll_s: float = 0.5


@dataclass(frozen=True, slots=True)
class JobDrill:
    """`hostname` maps inventory names to kubernetes.io/hostname labels. `cluster_uid` is the pinned UID, if any."""

    name: str
    kube: Kube
    image: str
    hostname: Mapping[str, str]
    cluster_uid: str | None
    connect: Callable[[Host], Remote]
    killer: SshKiller
    clock: Clock
    holder: str
    workers: DrillWorkers = field(default_factory=DrillWorkers)
    timeouts: JobDrillTimeouts = JobDrillTimeouts()
    pause: Callable[[float], None] = time.sleep
    pull_secret: PullSecret | None = None

    @property
    def _run_id(self) -> str:
        return f"{self.name}j"

    @property
    def _namespace(self) -> str:
        return f"stressor-{self._run_id}"

    def run(self, hosts: Sequence[Host]) -> Iterator[BackstopResult]:
        """Yield two results per host."""
        nodes = [host for host in hosts if host.name in self.hostname]
        yield from build_untested_results([h for h in hosts if h not in nodes], "it is not a node of the cluster")
        if not nodes:
            return
        try:
            self._require_cluster()
            boot_ids = {node.hostname: node.boot_id for node in self.kube.list_nodes(deadline_s=self.timeouts.api_s)}
            lock = ClusterLock.acquire(self.kube, self.holder, self._run_id, lambda _topic, _text: None)
        except (KubeError, LockHeld) as error:
            yield from build_untested_results(nodes, _describe_api_error(error))
            return
        try:
            yield from self._run_under_lock(nodes, boot_ids)
        finally:
            lock.release()

    def _require_cluster(self) -> None:
        uid = self.kube.get_cluster_uid(deadline_s=self.timeouts.api_s)
        if self.cluster_uid not in (None, uid):
            raise KubeError(f"wrong cluster: UID is {uid}, but the inventory pins {self.cluster_uid}")

    def _run_under_lock(self, hosts: Sequence[Host], boot_ids: Mapping[str, str]) -> tuple[BackstopResult, ...]:
        with ExitStack() as stack:
            remotes = {h.name: stack.enter_context(self.workers.track_remote(self.connect(h))) for h in hosts}
            guards: dict[str, DrillGuard] = {}
            results: list[BackstopResult] = []
            completed = False
            try:
                results += self._arm_guards(hosts, remotes, guards, boot_ids)
                armed = [host for host in hosts if host.name in guards]
                results += self._test_jobs(armed, guards) if armed else ()
                completed = True
            finally:
                for guard in guards.values():
                    _release_guard(guard, kill=not completed)
                leftovers = self._delete_namespace(
                    self.timeouts.delete_s if completed else self.timeouts.interrupted_delete_s
                )
            for host in hosts:
                self._clean_up_host(host, remotes[host.name], results)
        return tuple(results if leftovers is None else (_fail_on_leftovers(result, leftovers) for result in results))

    def _arm_guards(
        self,
        hosts: Sequence[Host],
        remotes: Mapping[str, Remote],
        guards: dict[str, DrillGuard],
        boot_ids: Mapping[str, str],
    ) -> tuple[BackstopResult, ...]:
        """Arm all guards. No Job may be created before they have answered (I1). `boot_ids` is by hostname label."""

        def arm_host(host: Host) -> str | None:
            if not self.workers.register_run(host, self._run_id):
                return INTERRUPTED_DETAIL
            lifetime_s, wait_s = 2.0 * self.timeouts.load_s, self.timeouts.arm_s
            remote = remotes[host.name]
            try:
                guard = arm_drill_guard(remote, self._run_id, lifetime_s, self.holder, self.clock, wait_s)
            except NotTestedError as reason:
                return str(reason)
            # A guard on another machine could not kill the Job.
            problem = find_boot_id_problem(guard.facts, boot_ids.get(self.hostname[host.name], ""))
            if problem is not None:
                guard.quit()
                return problem
            guards[host.name] = guard
            return None

        errors = self.workers.map_items(arm_host, hosts)
        failures = [(host, reason) for host, reason in zip(hosts, errors, strict=True) if reason is not None]
        return tuple(result for host, reason in failures for result in build_untested_results([host], reason))

    def _test_jobs(self, hosts: Sequence[Host], guards: Mapping[str, DrillGuard]) -> tuple[BackstopResult, ...]:
        try:
            admission = self._create_namespace(hosts)
            refusals = admission.find_refused_nodes()
            refused = [host for host in hosts if self.hostname[host.name] in refusals]
            allowed = [host for host in hosts if host not in refused]
            end_by_unix_s = self._create_jobs(admission, allowed)
            ended = tuple(self._wait_for_expiry(allowed, end_by_unix_s))
        except KubeError as error:
            return build_untested_results(hosts, _describe_api_error(error))
        killed = self.workers.map_items(lambda host: self._test_guard_kill(host, guards[host.name]), allowed)
        results = [*ended, *killed]
        for host in refused:
            results += build_untested_results([host], refusals[self.hostname[host.name]])
        return tuple(results)

    def _create_namespace(self, hosts: Sequence[Host]) -> PodAdmission:
        """Return the admission for its Jobs, which has chosen their priority."""
        run, timeouts = self._run_id, self.timeouts
        manifests = build_namespace_manifests(run=run, namespace=self._namespace, jobs=2 * len(hosts), host_path=False)
        admission = PodAdmission(self.kube, timeouts.api_s, pull_secret=self.pull_secret)
        manifests += admission.build_secrets(run, self._namespace)
        self.kube.apply_namespace(manifests, deadline_s=timeouts.api_s)
        now_unix_s = int(self.clock.unix_s())
        admission.adapt_job(self._build_job(KILLED_STEP, hosts[0], now_unix_s, now_unix_s + int(timeouts.load_s), ()))
        return admission

    def _create_jobs(self, admission: PodAdmission, hosts: Sequence[Host]) -> int:
        """Create both Jobs on each host. Return the Unix time at which the expiring ones end."""
        timeouts = self.timeouts
        tolerations = fetch_node_tolerations(self.kube, timeouts.api_s)
        now_unix_s = int(self.clock.unix_s())
        ends = {KILLED_STEP: now_unix_s + int(timeouts.load_s), EXPIRING_STEP: now_unix_s + int(timeouts.entry_s)}
        for host in hosts:
            node_tolerations = tolerations.get(self.hostname[host.name], ())
            for index, end_by in ends.items():
                job = admission.adapt_job(self._build_job(index, host, now_unix_s, end_by, node_tolerations))
                if index == KILLED_STEP:
                    admission.dry_run_pod(job)
                create = partial(self.kube.create_job, job, deadline_s=timeouts.api_s)
                repeat_while_throttled(create, timeouts.api_s, self.pause)
        return ends[EXPIRING_STEP]

    def _build_job(
        self, index: int, host: Host, now_unix_s: int, end_by_unix_s: int, tolerations: tuple[Toleration, ...]
    ) -> Manifest:
        node = self.hostname[host.name]
        load_s = self.timeouts.load_s
        step = Step(index, "drill", "drill", (host.name,), {}, 0.0, load_s, 0.0, load_s, ())
        return build_job_manifest(
            run=self._run_id,
            namespace=self._namespace,
            image=self.image,
            step=step,
            node=node,
            argv=("sleep", f"{load_s:.0f}"),
            start_by_unix_s=min(now_unix_s + int(self.timeouts.pod_s), end_by_unix_s - 1),
            end_by_unix_s=end_by_unix_s,
            deadline_s=load_s,
            needs=LoadRequirements(),
            tolerations=tolerations,
        )

    def _wait_for_expiry(self, hosts: Sequence[Host], end_by_unix_s: int) -> Iterator[BackstopResult]:
        """Wait for the Jobs that their entry point must end, and yield their results."""
        jobs = {build_job_name(self._run_id, EXPIRING_STEP, self.hostname[host.name]): host for host in hosts}
        took_s: dict[str, float] = {}
        pods: dict[str, PodFacts] = {}
        give_up_unix_s = end_by_unix_s + self.timeouts.exit_s

        def count_ended_pods() -> int:
            listed = self.kube.list_pods(self._run_id, self._namespace, deadline_s=self.timeouts.api_s)
            for pod in drop_surplus_pods(listed):
                if pod.job in jobs and pod.job not in took_s:
                    pods[pod.job] = pod
                    if pod.exit_code is not None:
                        took_s[pod.job] = max(0.0, self.clock.unix_s() - end_by_unix_s)
            return len(took_s)

        poll_until(
            count_ended_pods,
            lambda count: count == len(jobs),
            is_expired=lambda: self.clock.unix_s() >= give_up_unix_s,
            interval_s=self.timeouts.poll_s,
            sleep=self.pause,
        )
        for job, host in jobs.items():
            yield _evaluate_entry_timeout(host, pods.get(job), took_s.get(job))

    def _test_guard_kill(self, host: Host, guard: DrillGuard) -> BackstopResult:
        """Kill through the guard, then verify with an independent kill over a new SSH connection."""
        result = BackstopResult(host.name, Backstop.JOB, DrillVerdict.UNKNOWN)
        try:
            guard.wait_for_canary(self.timeouts.pod_s)
        except NotTestedError:
            return replace(result, detail=f"not tested: {self._explain_missing_pod(host)}")
        try:
            guard.send_command("kill drill")
        except NotTestedError as error:
            return replace(result, detail=f"not tested: {error}")
        began_s = self.clock.now_s()
        proof = guard.wait_for_proof(began_s + self.timeouts.proof_s)
        took_s = self.clock.now_s() - began_s
        if proof is None:
            return replace(result, verdict=DrillVerdict.FAILED, detail="no proof arrived")
        second_kill = self.killer.kill(host, self._run_id, "drill", 0.0).state
        gone = {HostState.CLEAN: True, HostState.STOPPED: False}.get(second_kill)
        reason = find_kill_problem(KillReport(proof, took_s), gone)
        if gone is None:
            return replace(result, took_s=took_s, detail=f"not tested: {reason}")
        verdict = DrillVerdict.FAILED if reason else DrillVerdict.PROVEN
        return replace(result, verdict=verdict, took_s=took_s, detail=reason)

    def _explain_missing_pod(self, host: Host) -> str:
        job = build_job_name(self._run_id, KILLED_STEP, self.hostname[host.name])
        try:
            pods = self.kube.list_pods(self._run_id, self._namespace, deadline_s=self.timeouts.api_s)
        except KubeError as error:
            return f"the guard saw no pod; {_describe_api_error(error)}"
        states = [f"{pod.phase} {pod.reason}".strip() for pod in pods if pod.job == job]
        inspector = JobInspector(self.kube, self._run_id, self._namespace, self.clock)
        cause = inspector.diagnose_now(job, host.name, pods)
        status = describe_cause(cause) if cause else "".join(states) or "none"
        return f"the guard saw no pod within {self.timeouts.pod_s:.0f} s: {status}"

    def _delete_namespace(self, deadline_s: float) -> str | None:
        """Delete the drill's API objects. Return a description of what remains, or None."""
        try:
            leftovers = self.kube.delete_run(self._run_id, deadline_s=deadline_s).remaining
        except KubeError as error:
            return _describe_api_error(error)
        return ", ".join(f"{resource.kind} {resource.name}" for resource in leftovers) or None

    def _clean_up_host(self, host: Host, remote: Remote, results: Sequence[BackstopResult]) -> None:
        """Remove the drill's files from the host, killing again first unless the kill was proven."""
        host_results = [result for result in results if (result.host, result.backstop) == (host.name, Backstop.JOB)]
        proven = bool(host_results) and host_results[0].verdict is DrillVerdict.PROVEN
        if proven or self.killer.kill(host, self._run_id, "drill", 0.0).state in PROVEN:
            self.workers.unregister_run(host, self._run_id)
            clean_up_host(remote, host, self._run_id)


def build_untested_results(hosts: Sequence[Host], reason: str) -> tuple[BackstopResult, ...]:
    text = f"not tested: {reason}"
    return tuple(
        BackstopResult(host.name, backstop, DrillVerdict.UNKNOWN, detail=text)
        for host in hosts
        for backstop in (Backstop.JOB, Backstop.ENTRY)
    )


def _evaluate_entry_timeout(host: Host, pod: PodFacts | None, took_s: float | None) -> BackstopResult:
    """Decide from the pod's exit whether the entry point's timeout works."""
    result = BackstopResult(host.name, Backstop.ENTRY, DrillVerdict.UNKNOWN)
    if pod is None or pod.phase == "Pending":
        return replace(result, detail="not tested: no pod started in time")
    if pod.exit_code is None:
        return replace(result, verdict=DrillVerdict.FAILED, detail="the pod was still running after its timeout")
    if pod.exit_code in TIMEOUT_EXIT_CODES:
        return replace(result, verdict=DrillVerdict.PROVEN, took_s=took_s)
    return replace(result, detail=f"not tested: the pod exited with {pod.exit_code} {pod.reason}")


def _fail_on_leftovers(result: BackstopResult, leftovers: str) -> BackstopResult:
    """Objects left in the cluster fail the Job test even if the kill was proven."""
    if result.backstop is not Backstop.JOB:
        return result
    text = f"{result.detail}; " if result.detail else ""
    detail = f"{text}its namespace was not removed: {leftovers}"
    verdict = DrillVerdict.FAILED if result.verdict is DrillVerdict.PROVEN else result.verdict
    return replace(result, verdict=verdict, detail=detail)


def _release_guard(guard: DrillGuard, *, kill: bool) -> None:
    with suppress(NotTestedError):
        if kill:
            guard.send_command("kill interrupted")
        guard.quit()


def _describe_api_error(error: Exception) -> str:
    return "API: " + str(error).partition("\n")[0]


def run_job_drill(
    inventory: Inventory, hosts: Sequence[Host], name: str, workers: DrillWorkers, state_dir: Path
) -> Iterable[BackstopResult]:
    """Test each load host. API errors are reported as an unknown result for every host."""
    load_hosts = [host for host in hosts if Role.WORKER in host.roles]
    if not load_hosts:
        return ()
    image = select_load_image(None, inventory)
    try:
        kube = open_cluster(inventory)
        nodes = fetch_hostname_labels(inventory, kube, API_DEADLINE_S)
        verify_cluster_identity(state_dir, inventory, kube)
        pull_secret = load_pull_secret(inventory, image, kube)
    except (ConfigError, KubeError, Refused) as error:
        return build_untested_results(load_hosts, _describe_api_error(error))
    job = JobDrill(
        name,
        kube,
        image,
        nodes,
        inventory.cluster_uid,
        connect,
        create_ssh_killer(),
        BootClock.start(),
        get_lock_holder_id(),
        workers,
        pull_secret=pull_secret,
    )
    return job.run(load_hosts)
