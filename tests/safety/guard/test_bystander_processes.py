"""A kill must spare processes that resemble the load, run beside it or reuse its PID.

Each test runs the real guard or one-shot kill on a sandbox host.
"""

from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

import pytest

from stressor.base.model.outcomes import PROVEN, HostState
from stressor.safety.guard.protocol import ProofLine
from stressor.safety.guard.script import GuardShell
from tests.safety.guard.client import for_all_shells
from tests.safety.guard.sandbox import (
    CgroupView,
    FinalReport,
    SandboxHost,
    SandboxProcess,
    retry_if_disturbed,
    start_sandbox_host,
    wait_for_final_report,
    watch_load,
)
from tests.safety.guard.trees import new_run_id

pytestmark = pytest.mark.slow

PODS = "kubepods.slice/kubepods-burstable.slice"
POD = PODS + "/kubepods-burstable-pod{}.slice/cri-containerd-{}.scope"
LOGIN = "system.slice/ssh.service"
VOLUMES = "pods/{}/volumes/"


def _names(*names: str) -> tuple[str, ...]:
    return tuple(name.replace("/", "_") for name in names)


class KillMethod(StrEnum):
    GUARD = "guard"
    FORKLESS = "forkless"
    """The guard, on a host that lets it fork no more after arming."""
    COLD = "cold"


def kill_run(host: SandboxHost, method: KillMethod, state: Path, run: str, shell: GuardShell) -> FinalReport:
    """Kill `run` with the guard, after a watch, or with the one-shot kill."""
    if method is KillMethod.COLD:
        return host.run_one_shot_kill(state, run, shell, LOGIN)[1]
    with host.start_guard(state, shell, LOGIN) as client:
        client.arm(run)
        watch_load(client)
        if method is KillMethod.FORKLESS:
            (host.make_cgroup("pids", LOGIN) / "pids.max").write_text("1")
        client.request("3 kill test")
        report = wait_for_final_report(client, 3)
        if report.proof.state in PROVEN:
            assert report.proof.detail == ("builtin" if method is KillMethod.FORKLESS else "grep")
        return report


class Containers:
    """The sandbox's processes, each in a separate container cgroup."""

    def __init__(self, host: SandboxHost, folder: Path) -> None:
        self._host, self._folder = host, folder
        self.others: dict[str, SandboxProcess] = {}

    def start_container(
        self,
        name: str,
        *,
        pod: str = "",
        env: Mapping[str, str] | None = None,
        volume: str = "",
        own_namespace: bool = True,
    ) -> SandboxProcess:
        """A process called fio with the load's command line. `volume`: a folder below the
        kubelet's, mounted into it."""
        source = None
        if volume:
            source = self._folder / volume
            source.mkdir(parents=True, exist_ok=True)
        cgroup_paths = dict.fromkeys(self._host.roots, POD.format(*_names(pod or name, name)))
        put = self._host.start("fio", cgroup_paths, env=env, volume=source, own_namespace=own_namespace)
        self.others[name] = put
        return put

    def start_load(self, run: str) -> SandboxProcess:
        """The load container of `run`, in the pod "load", with both marks."""
        volume = f"{VOLUMES.format('load')}kubernetes.io~empty-dir/stressor-{run}"
        self.start_container(f"load-{run}", pod="load", env={"STRESSOR_RUN": run}, volume=volume)
        return self.others.pop(f"load-{run}")

    @property
    def dead(self) -> list[str]:
        return [name for name, process in self.others.items() if not process.is_alive]


@dataclass(frozen=True, slots=True)
class KillResult:
    proof: ProofLine
    load_lives: bool
    dead: frozenset[str]
    started: frozenset[str]


def start_other_containers(containers: Containers, run: str) -> None:
    """Start every process that is not load of `run`, named "group/name"."""
    for put in (start_other_runs, start_look_alikes, start_other_tenants, start_pod_mates):
        put(containers, run)


def start_other_runs(containers: Containers, run: str) -> None:
    for name, other in (
        ("longer", f"{run}d"),
        ("shorter", run[:-1]),
        ("hyphen", f"{run}-1"),
        ("before", f"a-{run}"),
        ("pattern", "t.*"),
        ("upper", run.upper()),
        ("none", ""),
    ):
        volume = f"{VOLUMES.format(name)}kubernetes.io~empty-dir/stressor-{other}"
        containers.start_container(f"runs/{name}", env={"STRESSOR_RUN": other}, volume=volume)


def start_look_alikes(containers: Containers, run: str) -> None:
    """Same name, same command line: in a container, on the host, and in an operator's shell that
    has the variable set."""
    containers.start_container("alike/container")
    containers.start_container("alike/host", own_namespace=False)
    containers.start_container("alike/operator", env={"STRESSOR_RUN": run}, own_namespace=False)
    containers.start_container("alike/says-it", env={"NOTE": f"STRESSOR_RUN={run}", "NOT_STRESSOR_RUN": run})
    containers.start_container("alike/in-a-line", env={"NOTE": f"x\nSTRESSOR_RUN={run}\n"})


def start_other_tenants(containers: Containers, run: str) -> None:
    """The mark is an emptyDir of the very name, mounted into the container."""
    for name, volume in (
        ("their-own", "kubernetes.io~empty-dir/data"),
        ("suffixed", f"kubernetes.io~empty-dir/stressor-{run}-cache"),
        ("prefixed", f"kubernetes.io~empty-dir/my-stressor-{run}"),
        ("of-a-claim", f"kubernetes.io~csi/stressor-{run}/mount"),
        ("of-a-config-map", f"kubernetes.io~configmap/stressor-{run}"),
        ("below-theirs", f"kubernetes.io~empty-dir/data/stressor-{run}"),
    ):
        containers.start_container(f"tenants/{name}", volume=VOLUMES.format(name) + volume)
    containers.start_container("tenants/host-path", volume=f"srv/stressor-{run}")


def start_pod_mates(containers: Containers, _run: str) -> None:
    """In the pod's cgroup, with volumes of the same pod."""
    containers.start_container("pod/pause", pod="load")
    volume = VOLUMES.format("load") + "kubernetes.io~empty-dir/logs"
    containers.start_container("pod/sidecar", pod="load", volume=volume)
    containers.start_container("pod/debugger", pod="load", env={"TERM": "xterm"})


@dataclass(frozen=True, slots=True)
class Scenario:
    """Put load and crowd on a host, and kill the load."""

    shell: GuardShell
    method: KillMethod
    view: CgroupView
    folder: Path

    def __call__(self) -> KillResult:
        run, folder = new_run_id(), self.folder / new_run_id()
        with start_sandbox_host(self.view) as host:
            containers = Containers(host, folder / "kubelet")
            load = containers.start_load(run)
            start_other_containers(containers, run)
            report = kill_run(host, self.method, folder / "state", run, self.shell)
            dead, started = frozenset(containers.dead), frozenset(containers.others)
            return KillResult(report.proof, load.is_alive, dead, started)


SCENARIOS = {
    f"{shell}-{method}-{view}": (shell, method, view)
    for shell, method, view in (
        (GuardShell.DASH, KillMethod.GUARD, CgroupView.V1),
        (GuardShell.DASH, KillMethod.COLD, CgroupView.V2),
        (GuardShell.BUSYBOX, KillMethod.GUARD, CgroupView.V2),
        (GuardShell.BUSYBOX, KillMethod.FORKLESS, CgroupView.V1),
        (GuardShell.BUSYBOX, KillMethod.COLD, CgroupView.V1),
        (GuardShell.BASH, KillMethod.GUARD, CgroupView.HYBRID),
        (GuardShell.BASH, KillMethod.FORKLESS, CgroupView.HYBRID),
        (GuardShell.BASH, KillMethod.COLD, CgroupView.V2),
    )
}


@pytest.fixture(scope="module")
def scenario_results(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mapping[str, Future[KillResult]]]:
    """Run all scenarios concurrently, because they mostly wait."""
    folder = tmp_path_factory.mktemp("crowds")
    with ThreadPoolExecutor(len(SCENARIOS)) as pool:
        yield {
            name: pool.submit(retry_if_disturbed, Scenario(shell, method, view, folder / name))
            for name, (shell, method, view) in SCENARIOS.items()
        }


@pytest.fixture(params=SCENARIOS)
def kill_result(request: pytest.FixtureRequest, scenario_results: Mapping[str, Future[KillResult]]) -> KillResult:
    return scenario_results[request.param].result()


def assert_group_survived(kill_result: KillResult, group: str, count: int) -> None:
    """Assert that the load is proven dead and all `count` processes of `group` are alive."""
    assert (kill_result.proof.state in PROVEN, kill_result.load_lives) == (True, False), kill_result.proof
    assert sum(name.startswith(f"{group}/") for name in kill_result.started) == count
    assert not {name for name in kill_result.dead if name.startswith(f"{group}/")}


@pytest.mark.ci
def test_i7_load_of_other_runs_survives(kill_result: KillResult) -> None:
    assert_group_survived(kill_result, "runs", 7)


@pytest.mark.ci
def test_i7_a_look_alike_without_marks_survives(kill_result: KillResult) -> None:
    assert_group_survived(kill_result, "alike", 5)


@pytest.mark.ci
def test_i7_another_tenants_pod_survives_whatever_its_volumes_are_called(kill_result: KillResult) -> None:
    assert_group_survived(kill_result, "tenants", 7)


@pytest.mark.ci
def test_i7_the_load_pods_other_containers_survive(kill_result: KillResult) -> None:
    assert_group_survived(kill_result, "pod", 3)


@for_all_shells()
@pytest.mark.ci
def test_i7_a_watched_pod_without_any_mark_survives(state: Path, shell: GuardShell) -> None:
    """An unmarked pod is not load, even where load is expected."""

    def run_scenario() -> tuple[HostState, list[str], int | None]:
        run, folder = new_run_id(), state / new_run_id()
        with start_sandbox_host(CgroupView.V2) as host:
            containers = Containers(host, folder / "kubelet")
            containers.start_container("job", pod="load")
            with host.start_guard(folder / "state", shell, "") as client:
                client.arm(run)
                seen = watch_load(client).processes
                client.request("3 kill test")
                return wait_for_final_report(client, 3).proof.state, containers.dead, seen

    assert retry_if_disturbed(run_scenario) == (HostState.CLEAN, [], 0)


@pytest.mark.parametrize("view", [CgroupView.V1, CgroupView.V2])
@for_all_shells()
@pytest.mark.ci
def test_i7_a_recycled_pid_in_a_remembered_cgroup_survives(state: Path, shell: GuardShell, view: CgroupView) -> None:
    """The load exited and another process reuses its PID and cgroup. It survives, and the host is not clean."""

    def run_scenario() -> tuple[bool, bool, HostState, bool]:
        run, folder = new_run_id(), state / new_run_id()
        at_path = POD.format("load", "c1")
        with start_sandbox_host(view) as host:
            cgroup_paths = dict.fromkeys(host.roots, at_path)
            load = host.start("fio", cgroup_paths, env={"STRESSOR_RUN": run})
            number = load.inner_pid
            with host.start_guard(folder, shell, "") as client:
                client.arm(run)
                assert watch_load(client).cgroups == 1
                load.end()
                successor = host.start_as(number, "fio", cgroup_paths)
                client.send("3 kill test")
                reported_state = client.wait_for_proof(3).state
                return successor.inner_pid == number, successor.is_alive, reported_state, load.is_alive

    numbered, lives, reported_state, load_lives = retry_if_disturbed(run_scenario)
    assert (numbered, lives, load_lives) == (True, True, False)
    assert reported_state in (HostState.SURVIVORS, HostState.UNVERIFIED)


@for_all_shells()
@pytest.mark.ci
def test_i7_recorded_pid_is_checked_against_start_time(state: Path, shell: GuardShell) -> None:
    """The one-shot kill reads what an earlier guard noted: a process of that number that started
    at another time is another process."""

    def run_scenario() -> tuple[list[str], bool]:
        run, folder = new_run_id(), state / new_run_id()
        with start_sandbox_host(CgroupView.V2) as host:
            containers = Containers(host, folder / "kubelet")
            successor = containers.start_container("heir")
            cgroup = host.get_inner_path("unified", POD.format("heir", "heir"))
            (folder / "state" / run).mkdir(parents=True)
            note = f"v2:{cgroup}:/proc/{successor.inner_pid}:{successor.start_ticks - 1}\n"
            (folder / "state" / run / "known").write_text(note)
            with host.start_one_shot_kill(folder / "state", run, shell, "") as client:
                return containers.dead, client.wait_for_verdict(0, last_s=1.0).state in PROVEN

    assert retry_if_disturbed(run_scenario) == ([], False)


@pytest.mark.parametrize("method", [KillMethod.GUARD, KillMethod.COLD])
@pytest.mark.parametrize("view", [CgroupView.V1, CgroupView.V2])
@for_all_shells()
@pytest.mark.ci
def test_i7_process_in_other_pid_namespace_survives(
    state: Path, shell: GuardShell, method: KillMethod, view: CgroupView
) -> None:
    """A guard that came in through a container sees the host's cgroups but not its processes:
    those read as 0."""

    def run_scenario() -> tuple[bool, bool]:
        run, folder = new_run_id(), state / new_run_id()
        with start_sandbox_host(view) as host:
            cgroup_paths = dict.fromkeys(host.roots, POD.format("load", "c1"))
            load = host.start("fio", cgroup_paths, env={"STRESSOR_RUN": run})
            outsider = host.start_outside(cgroup_paths)
            kill_run(host, method, folder, run, shell)
            return load.is_alive, outsider.is_alive

    assert retry_if_disturbed(run_scenario) == (False, True)
