"""A kill must spare processes that resemble the load, run beside it or reuse its PID.

Each test runs the real guard or one-shot kill on a sandbox host.
"""

from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

import pytest

from stressor.guard.script import Shell
from stressor.model import PROVEN, HostState
from tests.guard.client import at_once
from tests.guard.played import (
    LastWord,
    PlayedHost,
    Process,
    View,
    last_word,
    looked,
    played_host,
    undisturbed,
)
from tests.guard.trees import fresh_run

pytestmark = pytest.mark.slow

PODS = "kubepods.slice/kubepods-burstable.slice"
POD = PODS + "/kubepods-burstable-pod{}.slice/cri-containerd-{}.scope"
LOGIN = "system.slice/ssh.service"
VOLUMES = "pods/{}/volumes/"


def _names(*names: str) -> tuple[str, ...]:
    return tuple(name.replace("/", "_") for name in names)


class Way(StrEnum):
    GUARD = "guard"
    FORKLESS = "forkless"
    """The guard, on a host that lets it fork no more after arming."""
    COLD = "cold"


def kill(host: PlayedHost, way: Way, state: Path, run: str, shell: Shell) -> LastWord:
    """Kill `run` with the guard, after a watch, or with the one-shot kill."""
    if way is Way.COLD:
        return host.cold_kill(state, run, shell, LOGIN)[1]
    with host.guard(state, shell, LOGIN) as client:
        client.arm(run)
        looked(client)
        if way is Way.FORKLESS:
            (host.directory("pids", LOGIN) / "pids.max").write_text("1")
        client.ask("3 kill test")
        word = last_word(client, 3)
        if word.proof.state in PROVEN:
            assert word.proof.detail == ("builtin" if way is Way.FORKLESS else "grep")
        return word


class Cast:
    """The sandbox's processes, each in a separate container cgroup."""

    def __init__(self, host: PlayedHost, folder: Path) -> None:
        self._host, self._folder = host, folder
        self.others: dict[str, Process] = {}

    def put(
        self,
        who: str,
        *,
        pod: str = "",
        env: Mapping[str, str] | None = None,
        volume: str = "",
        own_namespace: bool = True,
    ) -> Process:
        """A process called fio with the load's command line. `volume`: a folder below the
        kubelet's, mounted into it."""
        source = None
        if volume:
            source = self._folder / volume
            source.mkdir(parents=True, exist_ok=True)
        at = dict.fromkeys(self._host.roots, POD.format(*_names(pod or who, who)))
        put = self._host.start("fio", at, env=env, volume=source, own_namespace=own_namespace)
        self.others[who] = put
        return put

    def load(self, run: str) -> Process:
        """The load container of `run`, in the pod "load", with both marks."""
        volume = f"{VOLUMES.format('load')}kubernetes.io~empty-dir/stressor-{run}"
        self.put(f"load-{run}", pod="load", env={"STRESSOR_RUN": run}, volume=volume)
        return self.others.pop(f"load-{run}")

    @property
    def dead(self) -> list[str]:
        return [who for who, process in self.others.items() if not process.lives]


@dataclass(frozen=True, slots=True)
class Ended:
    state: HostState
    load_lives: bool
    dead: frozenset[str]
    there: frozenset[str]


def crowd(cast: Cast, run: str) -> None:
    """Start every process that is not load of `run`, named "group/name"."""
    for put in (other_runs, look_alikes, other_tenants, pod_mates):
        put(cast, run)


def other_runs(cast: Cast, run: str) -> None:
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
        cast.put(f"runs/{name}", env={"STRESSOR_RUN": other}, volume=volume)


def look_alikes(cast: Cast, run: str) -> None:
    """Same name, same command line: in a container, on the host, and in an operator's shell that
    has the variable set."""
    cast.put("alike/container")
    cast.put("alike/host", own_namespace=False)
    cast.put("alike/operator", env={"STRESSOR_RUN": run}, own_namespace=False)
    cast.put("alike/says-it", env={"NOTE": f"STRESSOR_RUN={run}", "NOT_STRESSOR_RUN": run})
    cast.put("alike/in-a-line", env={"NOTE": f"x\nSTRESSOR_RUN={run}\n"})


def other_tenants(cast: Cast, run: str) -> None:
    """The mark is an emptyDir of the very name, mounted into the container."""
    for name, volume in (
        ("their-own", "kubernetes.io~empty-dir/data"),
        ("suffixed", f"kubernetes.io~empty-dir/stressor-{run}-cache"),
        ("prefixed", f"kubernetes.io~empty-dir/my-stressor-{run}"),
        ("of-a-claim", f"kubernetes.io~csi/stressor-{run}/mount"),
        ("of-a-config-map", f"kubernetes.io~configmap/stressor-{run}"),
        ("below-theirs", f"kubernetes.io~empty-dir/data/stressor-{run}"),
    ):
        cast.put(f"tenants/{name}", volume=VOLUMES.format(name) + volume)
    cast.put("tenants/host-path", volume=f"srv/stressor-{run}")


def pod_mates(cast: Cast, _run: str) -> None:
    """In the pod's cgroup, with volumes of the same pod."""
    cast.put("pod/pause", pod="load")
    volume = VOLUMES.format("load") + "kubernetes.io~empty-dir/logs"
    cast.put("pod/sidecar", pod="load", volume=volume)
    cast.put("pod/debugger", pod="load", env={"TERM": "xterm"})


@dataclass(frozen=True, slots=True)
class Play:
    """Put load and crowd on a host, and kill the load."""

    shell: Shell
    way: Way
    view: View
    folder: Path

    def __call__(self) -> Ended:
        run, folder = fresh_run(), self.folder / fresh_run()
        with played_host(self.view) as host:
            cast = Cast(host, folder / "kubelet")
            load = cast.load(run)
            crowd(cast, run)
            word = kill(host, self.way, folder / "state", run, self.shell)
            dead, there = frozenset(cast.dead), frozenset(cast.others)
            return Ended(word.proof.state, load.lives, dead, there)


PLAYS = {
    f"{shell}-{way}-{view}": (shell, way, view)
    for shell, way, view in (
        (Shell.DASH, Way.GUARD, View.V1),
        (Shell.DASH, Way.COLD, View.V2),
        (Shell.BUSYBOX, Way.GUARD, View.V2),
        (Shell.BUSYBOX, Way.FORKLESS, View.V1),
        (Shell.BUSYBOX, Way.COLD, View.V1),
        (Shell.BASH, Way.GUARD, View.HYBRID),
        (Shell.BASH, Way.FORKLESS, View.HYBRID),
        (Shell.BASH, Way.COLD, View.V2),
    )
}


@pytest.fixture(scope="module")
def crowds(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mapping[str, Future[Ended]]]:
    """Run all scenarios concurrently, because they mostly wait."""
    folder = tmp_path_factory.mktemp("crowds")
    with ThreadPoolExecutor(len(PLAYS)) as pool:
        yield {
            name: pool.submit(undisturbed, Play(shell, way, view, folder / name))
            for name, (shell, way, view) in PLAYS.items()
        }


@pytest.fixture(params=PLAYS)
def ended(request: pytest.FixtureRequest, crowds: Mapping[str, Future[Ended]]) -> Ended:
    return crowds[request.param].result()


def survives(ended: Ended, group: str, count: int) -> None:
    """Assert that the load is proven dead and all `count` processes of `group` are alive."""
    assert (ended.state in PROVEN, ended.load_lives) == (True, False)
    assert sum(who.startswith(f"{group}/") for who in ended.there) == count
    assert not {who for who in ended.dead if who.startswith(f"{group}/")}


@pytest.mark.ci
def test_i7_another_runs_marks_are_no_marks(ended: Ended) -> None:
    survives(ended, "runs", 7)


@pytest.mark.ci
def test_i7_a_look_alike_without_marks_survives(ended: Ended) -> None:
    survives(ended, "alike", 5)


@pytest.mark.ci
def test_i7_another_tenants_pod_survives_whatever_its_volumes_are_called(ended: Ended) -> None:
    survives(ended, "tenants", 7)


@pytest.mark.ci
def test_i7_the_load_pods_other_containers_survive(ended: Ended) -> None:
    survives(ended, "pod", 3)


@at_once()
@pytest.mark.ci
def test_i7_a_watched_pod_without_any_mark_survives(state: Path, shell: Shell) -> None:
    """An unmarked pod is not load, even where load is expected."""

    def play() -> tuple[HostState, list[str], int | None]:
        run, folder = fresh_run(), state / fresh_run()
        with played_host(View.V2) as host:
            cast = Cast(host, folder / "kubelet")
            cast.put("job", pod="load")
            with host.guard(folder / "state", shell, "") as client:
                client.arm(run)
                seen = looked(client).processes
                client.ask("3 kill test")
                return last_word(client, 3).proof.state, cast.dead, seen

    assert undisturbed(play) == (HostState.CLEAN, [], 0)


@pytest.mark.parametrize("view", [View.V1, View.V2])
@at_once()
@pytest.mark.ci
def test_i7_a_recycled_pid_in_a_remembered_cgroup_survives(state: Path, shell: Shell, view: View) -> None:
    """The load exited and another process reuses its PID and cgroup. It survives, and the host is not clean."""

    def play() -> tuple[bool, bool, HostState, bool]:
        run, folder = fresh_run(), state / fresh_run()
        at_path = POD.format("load", "c1")
        with played_host(view) as host:
            at = dict.fromkeys(host.roots, at_path)
            load = host.start("fio", at, env={"STRESSOR_RUN": run})
            number = load.inner
            with host.guard(folder, shell, "") as client:
                client.arm(run)
                assert looked(client).cgroups == 1
                load.end()
                heir = host.start_as(number, "fio", at)
                client.send("3 kill test")
                state_said = client.proof(3).state
                return heir.inner == number, heir.lives, state_said, load.lives

    numbered, lives, said, load_lives = undisturbed(play)
    assert (numbered, lives, load_lives) == (True, True, False)
    assert said in (HostState.SURVIVORS, HostState.UNVERIFIED)


@at_once()
@pytest.mark.ci
def test_i7_what_a_file_remembers_is_checked_against_start_times(state: Path, shell: Shell) -> None:
    """The one-shot kill reads what an earlier guard noted: a process of that number that started
    at another time is another process."""

    def play() -> tuple[list[str], bool]:
        run, folder = fresh_run(), state / fresh_run()
        with played_host(View.V2) as host:
            cast = Cast(host, folder / "kubelet")
            heir = cast.put("heir")
            cgroup = host.inside("unified", POD.format("heir", "heir"))
            (folder / "state" / run).mkdir(parents=True)
            note = f"v2:{cgroup}:/proc/{heir.inner}:{heir.start_ticks - 1}\n"
            (folder / "state" / run / "known").write_text(note)
            with host.cold(folder / "state", run, shell, "") as client:
                return cast.dead, client.verdict(0, last_s=1.0).state in PROVEN

    assert undisturbed(play) == ([], False)


@pytest.mark.parametrize("way", [Way.GUARD, Way.COLD])
@pytest.mark.parametrize("view", [View.V1, View.V2])
@at_once()
@pytest.mark.ci
def test_i7_a_process_of_another_process_table_survives(state: Path, shell: Shell, way: Way, view: View) -> None:
    """A guard that came in through a container sees the host's cgroups but not its processes:
    those read as 0."""

    def play() -> tuple[bool, bool]:
        run, folder = fresh_run(), state / fresh_run()
        with played_host(view) as host:
            at = dict.fromkeys(host.roots, POD.format("load", "c1"))
            load = host.start("fio", at, env={"STRESSOR_RUN": run})
            outsider = host.start_outside(at)
            kill(host, way, folder, run, shell)
            return load.lives, outsider.lives

    assert undisturbed(play) == (False, True)
