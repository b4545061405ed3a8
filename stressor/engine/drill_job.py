"""Drill with real Jobs on each load host: one killed by the guard, one ended by the image's entry point.

Unlike a canary, this tests pod marks and the container runtime. The Jobs start as in a run: cluster lock held, every
host armed, a separate namespace and all deadlines set. The namespace is deleted afterwards. If the API does not answer,
the result is unknown.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace

from stressor.core.pod_start import describe_cause
from stressor.engine.abort import SshKiller
from stressor.engine.clock import Clock
from stressor.engine.drill_crew import INTERRUPTED, Crew
from stressor.engine.drill_guard import DrillGuard, NotTried, arm
from stressor.engine.drill_trial import Backstop, Evidence, Kill, Rehearsal, flaw
from stressor.engine.lock import ClusterLock
from stressor.engine.node_tolerations import fetch_node_tolerations
from stressor.engine.pod_monitor import JobInspector
from stressor.engine.tidy import clean_up_host
from stressor.errors import KubeError, LockHeld
from stressor.kube.base import Kube, PodFacts
from stressor.model import PROVEN, Host, HostState, Step, Toleration
from stressor.remote.base import Remote
from stressor.workloads.job import build_job_manifest, build_job_name, build_namespace_manifests
from stressor.workloads.needs import LoadRequirements

KILLED, ENDING = 0, 1
"""Step indexes of the Job that is killed and of the Job that its entry point ends."""
ENDED_BY_TIMEOUT = frozenset({124, 143})
"""Exit codes of timeout(1) in coreutils and in busybox."""


@dataclass(frozen=True, slots=True)
class JobBounds:
    """Timeouts in seconds.

    `pod_s`: from Job creation until the guard sees its process. `entry_s`: the entry point's timeout, long enough for a
    pod to start. `load_s`: the Jobs' deadline. `delete_s`: namespace deletion.
    """

    api_s: float = 5.0
    arm_s: float = 25.0
    pod_s: float = 30.0
    entry_s: float = 12.0
    load_s: float = 75.0
    proof_s: float = 10.0
    delete_s: float = 30.0
    haste_s: float = 3.0
    look_s: float = 0.5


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
    crew: Crew = field(default_factory=Crew)
    bounds: JobBounds = JobBounds()
    pause: Callable[[float], None] = time.sleep

    @property
    def _run(self) -> str:
        return f"{self.name}j"

    def run(self, hosts: Sequence[Host]) -> Iterator[Rehearsal]:
        """Yield two results per host."""
        nodes = [host for host in hosts if host.name in self.hostname]
        yield from unknown([h for h in hosts if h not in nodes], "it is not a node of the cluster")
        if not nodes:
            return
        try:
            self._require_cluster()
            lock = ClusterLock.take(self.kube, self.holder, self._run, lambda _topic, _text: None)
        except (KubeError, LockHeld) as error:
            yield from unknown(nodes, f"API: {_first_line(error)}")
            return
        try:
            yield from self._locked(nodes)
        finally:
            lock.release()

    def _require_cluster(self) -> None:
        uid = self.kube.get_cluster_uid(deadline_s=self.bounds.api_s)
        if self.cluster_uid not in (None, uid):
            raise KubeError(f"wrong cluster: UID is {uid}, but the inventory pins {self.cluster_uid}")

    def _locked(self, hosts: Sequence[Host]) -> tuple[Rehearsal, ...]:
        with ExitStack() as stack:
            remotes = {h.name: stack.enter_context(self.crew.visit(self.connect(h))) for h in hosts}
            guards: dict[str, DrillGuard] = {}
            found: list[Rehearsal] = []
            whole = False
            try:
                found += self._arm(hosts, remotes, guards)
                armed = [host for host in hosts if host.name in guards]
                found += self._loaded(armed, guards) if armed else ()
                whole = True
            finally:
                for guard in guards.values():
                    _leave(guard, kill=not whole)
                left = self._delete(self.bounds.delete_s if whole else self.bounds.haste_s)
            for host in hosts:
                self._tidy(host, remotes[host.name], found)
        return tuple(found if left is None else (_unclean(one, left) for one in found))

    def _arm(
        self, hosts: Sequence[Host], remotes: Mapping[str, Remote], guards: dict[str, DrillGuard]
    ) -> tuple[Rehearsal, ...]:
        """Arm all guards. No Job may be created before they have answered (I1)."""

        def one(host: Host) -> str | None:
            if not self.crew.begin(host, self._run):
                return INTERRUPTED
            left_s, wait_s = 2.0 * self.bounds.load_s, self.bounds.arm_s
            remote = remotes[host.name]
            try:
                guard = arm(remote, self._run, left_s, self.holder, self.clock, wait_s)
            except NotTried as why:
                return str(why)
            guards[host.name] = guard
            return None

        said = self.crew.each(one, hosts)
        bad = [(host, why) for host, why in zip(hosts, said, strict=True) if why is not None]
        return tuple(word for host, why in bad for word in unknown([host], why))

    def _loaded(self, hosts: Sequence[Host], guards: Mapping[str, DrillGuard]) -> tuple[Rehearsal, ...]:
        try:
            end_by_unix_s = self._create(hosts)
            ended = tuple(self._ended(hosts, end_by_unix_s))
        except KubeError as error:
            return unknown(hosts, f"API: {_first_line(error)}")
        killed = self.crew.each(lambda host: self._killed(host, guards[host.name]), hosts)
        return (*ended, *killed)

    def _create(self, hosts: Sequence[Host]) -> int:
        """Create both Jobs on each host. Return the Unix time at which the expiring ones end."""
        run, bounds = self._run, self.bounds
        tolerations = fetch_node_tolerations(self.kube, bounds.api_s)
        manifests = build_namespace_manifests(
            run=run, namespace=f"stressor-{run}", jobs=2 * len(hosts), host_path=False
        )
        self.kube.apply_namespace(manifests, deadline_s=bounds.api_s)
        now_unix_s = int(self.clock.unix_s())
        ends = {KILLED: now_unix_s + int(bounds.load_s), ENDING: now_unix_s + int(bounds.entry_s)}
        for host in hosts:
            node_tolerations = tolerations.get(self.hostname[host.name], ())
            for index, end_by in ends.items():
                self._create_one(index, host, now_unix_s, end_by, node_tolerations)
        return ends[ENDING]

    def _create_one(
        self,
        index: int,
        host: Host,
        now_unix_s: int,
        end_by_unix_s: int,
        tolerations: tuple[Toleration, ...],
    ) -> None:
        node = self.hostname[host.name]
        load_s = self.bounds.load_s
        step = Step(index, "drill", "drill", (host.name,), {}, 0.0, load_s, 0.0, load_s, ())
        manifest = build_job_manifest(
            run=self._run,
            namespace=f"stressor-{self._run}",
            image=self.image,
            step=step,
            node=node,
            argv=("sleep", f"{load_s:.0f}"),
            start_by_unix_s=min(now_unix_s + int(self.bounds.pod_s), end_by_unix_s - 1),
            end_by_unix_s=end_by_unix_s,
            deadline_s=load_s,
            needs=LoadRequirements(),
            tolerations=tolerations,
        )
        self.kube.create_job(manifest, deadline_s=self.bounds.api_s)

    def _ended(self, hosts: Sequence[Host], end_by_unix_s: int) -> Iterator[Rehearsal]:
        """Wait for the Jobs that their entry point must end, and yield their results."""
        jobs = {build_job_name(self._run, ENDING, self.hostname[host.name]): host for host in hosts}
        took_s: dict[str, float] = {}
        pods: dict[str, PodFacts] = {}
        give_up_unix_s = end_by_unix_s + self.bounds.proof_s
        while len(took_s) < len(jobs) and self.clock.unix_s() < give_up_unix_s:
            for pod in self.kube.list_pods(self._run, deadline_s=self.bounds.api_s):
                if pod.job in jobs and pod.job not in took_s:
                    pods[pod.job] = pod
                    if pod.exit_code is not None:
                        took_s[pod.job] = max(0.0, self.clock.unix_s() - end_by_unix_s)
            self.pause(self.bounds.look_s)
        for job, host in jobs.items():
            yield _entry(host, pods.get(job), took_s.get(job))

    def _killed(self, host: Host, guard: DrillGuard) -> Rehearsal:
        """Kill through the guard, then verify with an independent kill over a new SSH connection."""
        found = Rehearsal(host.name, Backstop.JOB, Evidence.UNKNOWN)
        try:
            guard.see(self.bounds.pod_s)
        except NotTried:
            return replace(found, detail=f"not tested: {self._why_not_seen(host)}")
        try:
            guard.order("kill drill")
        except NotTried as error:
            return replace(found, detail=f"not tested: {error}")
        began_s = self.clock.now_s()
        proof = guard.proof(began_s + self.bounds.proof_s)
        took_s = self.clock.now_s() - began_s
        if proof is None:
            return replace(found, evidence=Evidence.FAILED, detail="no proof arrived")
        again = self.killer.kill(host, self._run, "drill", 0.0).state
        gone = {HostState.CLEAN: True, HostState.STOPPED: False}.get(again)
        why = flaw(Kill(proof, took_s), gone)
        if gone is None:
            return replace(found, took_s=took_s, detail=f"not tested: {why}")
        evidence = Evidence.FAILED if why else Evidence.PROVEN
        return replace(found, evidence=evidence, took_s=took_s, detail=why)

    def _why_not_seen(self, host: Host) -> str:
        job = build_job_name(self._run, KILLED, self.hostname[host.name])
        try:
            pods = self.kube.list_pods(self._run, deadline_s=self.bounds.api_s)
        except KubeError as error:
            return f"the guard saw no pod; API: {_first_line(error)}"
        states = [f"{pod.phase} {pod.reason}".strip() for pod in pods if pod.job == job]
        cause = JobInspector(self.kube, self._run, self.clock).diagnose_now(job, host.name, pods)
        status = describe_cause(cause) if cause else "".join(states) or "none"
        return f"the guard saw no pod within {self.bounds.pod_s:.0f} s: {status}"

    def _delete(self, deadline_s: float) -> str | None:
        """Delete the drill's API objects. Return a description of what remains, or None."""
        try:
            left = self.kube.delete_run(self._run, deadline_s=deadline_s).remaining
        except KubeError as error:
            return f"API: {_first_line(error)}"
        return ", ".join(f"{one.kind} {one.name}" for one in left) or None

    def _tidy(self, host: Host, remote: Remote, found: Sequence[Rehearsal]) -> None:
        """Remove the drill's files from the host, killing again first unless the kill was proven."""
        mine = [one for one in found if (one.host, one.what) == (host.name, Backstop.JOB)]
        proven = bool(mine) and mine[0].evidence is Evidence.PROVEN
        if proven or self.killer.kill(host, self._run, "drill", 0.0).state in PROVEN:
            self.crew.ended(host, self._run)
            clean_up_host(remote, host, self._run)


def unknown(hosts: Sequence[Host], why: str) -> tuple[Rehearsal, ...]:
    text = f"not tested: {why}"
    return tuple(
        Rehearsal(host.name, what, Evidence.UNKNOWN, detail=text)
        for host in hosts
        for what in (Backstop.JOB, Backstop.ENTRY)
    )


def _entry(host: Host, pod: PodFacts | None, took_s: float | None) -> Rehearsal:
    """Decide from the pod's exit whether the entry point's timeout works."""
    found = Rehearsal(host.name, Backstop.ENTRY, Evidence.UNKNOWN)
    if pod is None or pod.phase == "Pending":
        return replace(found, detail="not tested: no pod started in time")
    if pod.exit_code is None:
        return replace(found, evidence=Evidence.FAILED, detail="the pod was still running after its timeout")
    if pod.exit_code in ENDED_BY_TIMEOUT:
        return replace(found, evidence=Evidence.PROVEN, took_s=took_s)
    return replace(found, detail=f"not tested: the pod exited with {pod.exit_code} {pod.reason}")


def _unclean(one: Rehearsal, left: str) -> Rehearsal:
    """Objects left in the cluster fail the Job test even if the kill was proven."""
    if one.what is not Backstop.JOB:
        return one
    text = f"{one.detail}; " if one.detail else ""
    detail = f"{text}its namespace was not removed: {left}"
    evidence = Evidence.FAILED if one.evidence is Evidence.PROVEN else one.evidence
    return replace(one, evidence=evidence, detail=detail)


def _leave(guard: DrillGuard, *, kill: bool) -> None:
    if kill:
        try:
            guard.order("kill interrupted")
        except NotTried:
            return
    guard.quit()


def _first_line(error: Exception) -> str:
    return str(error).partition("\n")[0]
