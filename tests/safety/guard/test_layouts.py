"""For each layout in layouts.yaml, only the load dies and the host is never clean while load runs.

Each sandbox has two runs. The one-shot kill ends the first and a guard the second, so each is the other's bystander.
"""

from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest

from stressor.base.model.outcomes import PROVEN, HostState
from stressor.safety.guard.script import GuardShell
from tests.safety.guard.client import GuardClient
from tests.safety.guard.layouts import Layout, Load, load_layouts, start_bystanders, start_load
from tests.safety.guard.sandbox import (
    FinalReport,
    SandboxHost,
    SandboxProcess,
    retry_if_disturbed,
    start_sandbox_host,
    wait_for_final_report,
    watch_load,
)
from tests.safety.guard.trees import new_run_id

pytestmark = [pytest.mark.slow, pytest.mark.serial]

CASES = {f"{layout.name}-{shell}": (layout, shell) for layout in load_layouts() for shell in layout.list_shells()}
MAX_PARALLEL = 4
"""Scenarios mostly wait for the guard's timers."""


@dataclass(frozen=True, slots=True)
class KillResult:
    load: tuple[bool, ...]
    others: tuple[str, ...]
    """The processes that died but should have survived."""
    report: FinalReport
    remembered: frozenset[str]
    expected: frozenset[str]


@dataclass(frozen=True, slots=True)
class StateBeforeKill:
    """The guard's report while the load was alive, and the actual PIDs."""

    processes: int | None
    state: HostState
    survivors: frozenset[int]
    expected_pids: frozenset[int]
    twin_empty: bool | None


@dataclass(frozen=True, slots=True)
class ScenarioResult:
    one_shot_exit: int
    one_shot: KillResult
    before: StateBeforeKill
    guard: KillResult


@dataclass(frozen=True, slots=True)
class Scenario:
    """Put `layout` on a host, and kill one run after the other."""

    layout: Layout
    shell: GuardShell
    folder: Path

    def __call__(self) -> ScenarioResult:
        folder = self.folder / new_run_id()
        with start_sandbox_host(self.layout.view) as host:
            bystanders = start_bystanders(host, self.layout)
            first, second = (start_load(host, self.layout, new_run_id(), folder) for _ in range(2))
            _mount_volumes_on_host(host, first, second)
            others = {**bystanders, **_index_neighbours("first", first), **_index_neighbours("second", second)}
            state = folder / "state"
            exit_code, cold = self._run_one_shot_kill(host, state, first, {**others, **_index_load(second)})
            with host.start_guard(state, self.shell, self.layout.login) as client:
                client.arm(second.run)
                before = _observe_before_kill(client, second)
                client.request("40 kill test")
                guard = _collect_result(second, others, wait_for_final_report(client, 40), state)
        return ScenarioResult(exit_code, cold, before, guard)

    def _run_one_shot_kill(
        self, host: SandboxHost, state: Path, load: Load, others: Mapping[str, SandboxProcess]
    ) -> tuple[int, KillResult]:
        exit_code, report = host.run_one_shot_kill(state, load.run, self.shell, self.layout.login)
        return exit_code, _collect_result(load, others, report, state)


def _mount_volumes_on_host(host: SandboxHost, *loads: Load) -> None:
    """Mount the volumes on the host, as an operator might. Call it last, or containers would inherit the mounts."""
    for load in loads:
        if load.volume.exists():
            host.run_inside(["mount", "--bind", str(load.volume), "/mnt"])


def _observe_before_kill(client: GuardClient, load: Load) -> StateBeforeKill:
    """Retries while a starved machine's scan times out."""
    processes, proof, sequence = watch_load(client).processes, None, 2
    while (proof is None or proof.state is HostState.UNVERIFIED) and sequence < 10:
        sequence += 1
        client.request(f"{sequence} prove")
        proof = client.wait_for_proof(sequence)
    assert proof is not None
    seen = frozenset(line.survivor.pid for line in client.list_survivors(sequence))
    expected_pids = frozenset(process.inner_pid for process in load.processes)
    empty = None if load.twin is None else (load.twin / "cgroup.procs").read_text() == ""
    return StateBeforeKill(processes, proof.state, seen, expected_pids, empty)


def _index_load(load: Load) -> dict[str, SandboxProcess]:
    return {f"load {number}": process for number, process in enumerate(load.processes)}


def _index_neighbours(owner: str, load: Load) -> dict[str, SandboxProcess]:
    return {f"{owner}'s {name}": process for name, process in load.neighbours.items()}


def _collect_result(load: Load, others: Mapping[str, SandboxProcess], report: FinalReport, state: Path) -> KillResult:
    note = state / load.run / "known"
    noted = note.read_text().splitlines() if note.exists() else []
    return KillResult(
        load=tuple(process.is_alive for process in load.processes),
        others=tuple(name for name, process in others.items() if not process.is_alive),
        report=report,
        remembered=frozenset(line.partition(":/proc/")[0] for line in noted),
        expected=load.cgroups,
    )


@pytest.fixture(scope="module")
def scenario_results(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[dict[str, Future[ScenarioResult]]]:
    """Run all selected cases concurrently. The module is `serial`, or each xdist worker would repeat them."""
    chosen = {item.name for item in request.session.items if item.path == request.path}
    folder = tmp_path_factory.mktemp("plays")
    with ThreadPoolExecutor(MAX_PARALLEL) as pool:
        yield {
            name: pool.submit(retry_if_disturbed, Scenario(layout, shell, folder / name))
            for name, (layout, shell) in CASES.items()
            if any(f"[{name}]" in item for item in chosen)
        }


@pytest.mark.parametrize("case", CASES)
def test_complaint_31_load_dies_and_other_processes_survive(
    scenario_results: dict[str, Future[ScenarioResult]], case: str
) -> None:
    layout, result = CASES[case][0], scenario_results[case].result()
    count = len(layout.inside)
    before = result.before
    assert before.processes == count
    assert (before.state, before.survivors) == (HostState.SURVIVORS, before.expected_pids)
    assert before.twin_empty is (None if layout.twin is None else True)
    for killed in (result.one_shot, result.guard):
        assert (killed.load, killed.others) == ((False,) * count, ())
        assert killed.report.proof.state in PROVEN
        if killed.report.is_first:
            assert (killed.report.proof.state, killed.report.proof.stopped) == (HostState.STOPPED, count)
    assert result.one_shot_exit == 0


@pytest.mark.parametrize("case", CASES)
def test_only_load_cgroups_are_killed_whole(scenario_results: dict[str, Future[ScenarioResult]], case: str) -> None:
    """The one-shot kill records cgroups as it goes, so it misses those that died with their parent."""
    result = scenario_results[case].result()
    assert result.guard.remembered == result.guard.expected
    assert result.one_shot.remembered <= result.one_shot.expected
    if result.one_shot.report.is_first:
        assert bool(result.one_shot.remembered) is bool(result.one_shot.expected)
