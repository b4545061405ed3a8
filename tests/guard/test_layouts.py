"""For each layout in layouts.yaml, only the load dies and the host is never clean while load runs.

Each sandbox has two runs. The one-shot kill ends the first and a guard the second, so each is the other's bystander.
"""

from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest

from stressor.guard.script import Shell
from stressor.model import PROVEN, HostState
from tests.guard.client import GuardClient
from tests.guard.layouts import Layout, Load, layouts, put_bystanders, put_load
from tests.guard.played import (
    LastWord,
    PlayedHost,
    Process,
    last_word,
    looked,
    played_host,
    undisturbed,
)
from tests.guard.trees import fresh_run

pytestmark = [pytest.mark.slow, pytest.mark.serial]

CASES = {f"{layout.name}-{shell}": (layout, shell) for layout in layouts() for shell in layout.plays()}
AT_ONCE = 4
"""Scenarios mostly wait for the guard's timers."""


@dataclass(frozen=True, slots=True)
class Killed:
    load: tuple[bool, ...]
    others: tuple[str, ...]
    """The processes that died but should have survived."""
    word: LastWord
    remembered: frozenset[str]
    expected: frozenset[str]


@dataclass(frozen=True, slots=True)
class Before:
    """The guard's report while the load was alive, and the actual PIDs."""

    processes: int | None
    state: HostState
    survivors: frozenset[int]
    there: frozenset[int]
    twin_empty: bool | None


@dataclass(frozen=True, slots=True)
class Played:
    cold_exit: int
    cold: Killed
    before: Before
    guard: Killed


@dataclass(frozen=True, slots=True)
class Play:
    """Put `layout` on a host, and kill one run after the other."""

    layout: Layout
    shell: Shell
    folder: Path

    def __call__(self) -> Played:
        folder = self.folder / fresh_run()
        with played_host(self.layout.view) as host:
            bystanders = put_bystanders(host, self.layout)
            one, two = (put_load(host, self.layout, fresh_run(), folder) for _ in range(2))
            _look_into(host, one, two)
            others = {**bystanders, **_named("first", one), **_named("second", two)}
            state = folder / "state"
            exit_code, cold = self._cold(host, state, one, {**others, **_loads(two)})
            with host.guard(state, self.shell, self.layout.login) as client:
                client.arm(two.run)
                before = _before(client, two)
                client.ask("40 kill test")
                guard = _killed(two, others, last_word(client, 40), state)
        return Played(exit_code, cold, before, guard)

    def _cold(self, host: PlayedHost, state: Path, load: Load, others: Mapping[str, Process]) -> tuple[int, Killed]:
        exit_code, word = host.cold_kill(state, load.run, self.shell, self.layout.login)
        return exit_code, _killed(load, others, word, state)


def _look_into(host: PlayedHost, *loads: Load) -> None:
    """Mount the volumes on the host, as an operator might. Call it last, or containers would inherit the mounts."""
    for load in loads:
        if load.volume.exists():
            host.inside_run(["mount", "--bind", str(load.volume), "/mnt"])


def _before(client: GuardClient, load: Load) -> Before:
    """Retries while a starved machine's scan times out."""
    processes, proof, sequence = looked(client).processes, None, 2
    while (proof is None or proof.state is HostState.UNVERIFIED) and sequence < 10:
        sequence += 1
        client.ask(f"{sequence} prove")
        proof = client.proof(sequence)
    assert proof is not None
    seen = frozenset(line.survivor.pid for line in client.survivors(sequence))
    there = frozenset(process.inner for process in load.processes)
    empty = None if load.twin is None else (load.twin / "cgroup.procs").read_text() == ""
    return Before(processes, proof.state, seen, there, empty)


def _loads(load: Load) -> dict[str, Process]:
    return {f"load {number}": process for number, process in enumerate(load.processes)}


def _named(whose: str, load: Load) -> dict[str, Process]:
    return {f"{whose}'s {who}": process for who, process in load.neighbours.items()}


def _killed(load: Load, others: Mapping[str, Process], word: LastWord, state: Path) -> Killed:
    note = state / load.run / "known"
    noted = note.read_text().splitlines() if note.exists() else []
    return Killed(
        load=tuple(process.lives for process in load.processes),
        others=tuple(who for who, process in others.items() if not process.lives),
        word=word,
        remembered=frozenset(line.partition(":/proc/")[0] for line in noted),
        expected=load.cgroups,
    )


@pytest.fixture(scope="module")
def plays(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[dict[str, Future[Played]]]:
    """Run all selected cases concurrently. The module is `serial`, or each xdist worker would repeat them."""
    chosen = {item.name for item in request.session.items if item.path == request.path}
    folder = tmp_path_factory.mktemp("plays")
    with ThreadPoolExecutor(AT_ONCE) as pool:
        yield {
            name: pool.submit(undisturbed, Play(layout, shell, folder / name))
            for name, (layout, shell) in CASES.items()
            if any(f"[{name}]" in one for one in chosen)
        }


@pytest.mark.parametrize("case", CASES)
def test_complaint_31_the_load_dies_and_everybody_else_lives(plays: dict[str, Future[Played]], case: str) -> None:
    layout, played = CASES[case][0], plays[case].result()
    count = len(layout.inside)
    before = played.before
    assert before.processes == count
    assert (before.state, before.survivors) == (HostState.SURVIVORS, before.there)
    assert before.twin_empty is (None if layout.twin is None else True)
    for killed in (played.cold, played.guard):
        assert (killed.load, killed.others) == ((False,) * count, ())
        assert killed.word.proof.state in PROVEN
        if killed.word.at_once:
            assert (killed.word.proof.state, killed.word.proof.stopped) == (
                HostState.STOPPED,
                count,
            )
    assert played.cold_exit == 0


@pytest.mark.parametrize("case", CASES)
def test_what_is_killed_whole_is_the_loads_own_cgroup(plays: dict[str, Future[Played]], case: str) -> None:
    """The one-shot kill records cgroups as it goes, so it misses those that died with their parent."""
    played = plays[case].result()
    assert played.guard.remembered == played.guard.expected
    assert played.cold.remembered <= played.cold.expected
    if played.cold.word.at_once:
        assert bool(played.cold.remembered) is bool(played.cold.expected)
