"""Layouts of control groups (layouts.yaml), played with real cgroups and real processes: the right
ones die, everybody else lives, and nothing is called clean while load is alive.

On each played host two runs have load. The first is killed by the one-shot kill, then the second by
a resident guard: so each run's load is also the other's bystander.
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
"""Plays mostly wait for the guard's clocks."""


@dataclass(frozen=True, slots=True)
class Killed:
    """What became of one run's load, and of everybody else."""

    load: tuple[bool, ...]
    others: tuple[str, ...]
    """Who died of those that should live."""
    word: LastWord
    remembered: frozenset[str]
    expected: frozenset[str]


@dataclass(frozen=True, slots=True)
class Before:
    """The guard's word while the load was alive, and what was there."""

    processes: int | None
    state: HostState
    survivors: frozenset[int]
    there: frozenset[int]
    twin_empty: bool | None


@dataclass(frozen=True, slots=True)
class Played:
    """A whole play: the one-shot kill of the first run, the guard's of the second."""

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
    """An operator mounts the volumes on the host, to see what is in there: now every process of
    the host's mount namespace shows them. When all containers run, for these would inherit it."""
    for load in loads:
        if load.volume.exists():
            host.inside_run(["mount", "--bind", str(load.volume), "/mnt"])


def _before(client: GuardClient, load: Load) -> Before:
    """Asked again while a starved machine gives no answer in time; that is not an answer."""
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
    """Play all selected cases concurrently. The module is `serial` because each xdist worker would
    play all of them again."""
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
    """As the guard's memory has it. The one-shot kill remembers as it kills: a cgroup that died
    with its parent is not seen any more."""
    played = plays[case].result()
    assert played.guard.remembered == played.guard.expected
    assert played.cold.remembered <= played.cold.expected
    if played.cold.word.at_once:
        assert bool(played.cold.remembered) is bool(played.cold.expected)
