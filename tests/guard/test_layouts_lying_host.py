"""A host that acknowledges a kill while its load survives, or contradicts itself, is never proven clean."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from stressor.engine.abort import judge
from stressor.engine.reports import Reports
from stressor.guard.protocol import parse, proof_of
from stressor.guard.script import Shell, guard_argv, kill_argv
from stressor.model import PROVEN, HostState
from stressor.remote.base import Completed, TimedOut
from tests.guard.client import BOUND, GuardClient, at_once
from tests.guard.played import (
    PlayedGuard,
    Process,
    View,
    last_word,
    looked,
    played_host,
    undisturbed,
)
from tests.guard.trees import eventually, fresh_run

slow = pytest.mark.slow
POD = "kubepods/burstable/pod1"
SAID = PROVEN | {HostState.SURVIVORS}

MAIN = "\ncase $0 in\nstressor-guard)"
HARMLESS = '\nkill_cgroup() { :; }\nkill_pids() { KILLED="$KILLED $*"; }'
"""A kill that only counts, as if the kernel ignored it."""


def harmless(argv: tuple[str, ...]) -> list[str]:
    """`argv` with a kill that does nothing; everything else is the guard's."""
    changed = [word.replace(MAIN, HARMLESS + MAIN) for word in argv]
    assert changed != list(argv)
    return [*BOUND, *changed]


@contextmanager
def spared(
    state: Path, path: str, argv: Callable[[str, Path], tuple[str, ...]]
) -> Iterator[tuple[GuardClient, Process, str]]:
    """Start load in a sandbox, and a guard or one-shot kill that cannot kill it."""
    run, folder = fresh_run(), state / fresh_run()
    with played_host(View.V2) as host:
        # At the root there is no cgroup to remember: only the scans can see it.
        load = host.start("fio", {"unified": path}, env={"STRESSOR_RUN": run})
        client = PlayedGuard(folder, host.argv(harmless(argv(run, folder))))
        try:
            yield client, load, run
        finally:
            client.end()


@slow
@pytest.mark.parametrize("path", ["", f"{POD}/c1"])
@at_once()
@pytest.mark.ci
def test_i5_a_guard_whose_kill_does_nothing_says_survivors(state: Path, shell: Shell, path: str) -> None:
    def argv(_run: str, folder: Path) -> tuple[str, ...]:
        return guard_argv(shell, state_dir=str(folder))

    def play() -> bool:
        with spared(state, path, argv) as (client, load, run):
            client.arm(run)
            inner = load.inner
            assert client.ask("2 kill test") == "2 ok kill"
            said = last_word(client, 2, SAID).proof
            assert (said.state, said.stopped) == (HostState.SURVIVORS, 0)
            assert [line.survivor.pid for line in client.survivors(2)][-1:] == [inner]
            return load.lives

    assert undisturbed(play)


@slow
@pytest.mark.parametrize("path", ["", f"{POD}/c1"])
@at_once()
@pytest.mark.ci
def test_i5_a_one_shot_kill_that_does_nothing_says_survivors(state: Path, shell: Shell, path: str) -> None:
    def argv(run: str, folder: Path) -> tuple[str, ...]:
        return kill_argv(run, "test", 0, shell=shell, state_dir=str(folder))

    def play() -> bool:
        with spared(state, path, argv) as (client, load, _run):
            inner = load.inner
            last_word(client, 0, SAID)
            said = "\n".join(client.said).encode()
            proof = judge("n1", Completed(0, said, b"", 1.0))
            assert proof.state is HostState.SURVIVORS
            assert [one.pid for one in proof.survivors] == [inner]
            return load.lives

    assert undisturbed(play)


@slow
@at_once()
@pytest.mark.ci
def test_i5_load_that_was_frozen_from_above_is_no_dead_load(state: Path, shell: Shell) -> None:
    """On v1 a frozen task ignores SIGKILL, and the guard must not thaw the pod's cgroup."""

    def play() -> bool:
        run, folder = fresh_run(), state / fresh_run()
        with played_host(View.V1) as host:
            at = dict.fromkeys(host.roots, f"{POD}/c1")
            load = host.start("fio", at, env={"STRESSOR_RUN": run})
            pod = host.directory("freezer", POD) / "freezer.state"
            with host.guard(folder, shell, "") as client:
                client.arm(run)
                assert looked(client).cgroups == 1
                pod.write_text("FROZEN")
                assert eventually(lambda: pod.read_text() == "FROZEN\n")
                inner = load.inner
                client.ask("3 kill test")
                assert last_word(client, 3, SAID).proof.state is HostState.SURVIVORS
                assert [line.survivor.pid for line in client.survivors(3)][-1:] == [inner]
                assert load.lives
                pod.write_text("THAWED")
                assert eventually(lambda: not load.lives)
                assert client.ask("4 kill test") == "4 ok kill"
                assert last_word(client, 4).proof.state in PROVEN
        return True

    assert undisturbed(play)


@slow
@at_once()
@pytest.mark.ci
def test_i5_hierarchies_that_vanish_are_no_clean_host(state: Path, shell: Shell) -> None:
    """A recorded cgroup that cannot be read does not count as empty."""

    def play() -> bool:
        run, folder = fresh_run(), state / fresh_run()
        with played_host(View.V2) as host:
            load = host.start("fio", {"unified": f"{POD}/c1"}, env={"STRESSOR_RUN": run})
            with host.guard(folder, shell, "") as client:
                client.arm(run)
                assert looked(client).cgroups == 1
                host.inside_run(["umount", "-l", "/sys/fs/cgroup"])
                client.ask("3 kill test")
                proof = client.proof(3, within_s=20)
                while proof.detail == "no-scan-answer" and proof.took_s < 5:
                    proof = client.proof(3, within_s=20)
                assert not load.lives
                assert (proof.state, proof.detail) == (HostState.UNVERIFIED, "grep,cgroups-gone")
        return True

    assert undisturbed(play)


HELLO = "! hello kill r1 boot=1.0"
SURVIVOR = "! survivor {} pid=41 comm=fio state=D wchan=io_schedule age_s=9"
PROOF = "! proof {} state={} stopped=2 scans={} took_ms=400 detail=grep"
GOOD = pytest.mark.parametrize("state", sorted(PROVEN))


def said(*lines: str) -> bytes:
    return "\n".join((HELLO, *lines, "")).encode()


@GOOD
@pytest.mark.parametrize("returncode", [0, 4])
def test_i5_good_news_beside_survivors_is_not_believed_in_any_order(state: HostState, returncode: int) -> None:
    good = PROOF.format(0, state, 2)
    for lines in ((SURVIVOR.format(0), good), (good, SURVIVOR.format(0))):
        proof = judge("n1", Completed(returncode, said(*lines), b"", 0.5))
        assert proof.state is HostState.UNVERIFIED
        assert [one.pid for one in proof.survivors] == [41]
        assert judge("n1", TimedOut("n1", 8.0, said(*lines))).state is HostState.UNVERIFIED


@GOOD
def test_i5_an_answer_of_another_order_is_no_answer(state: HostState) -> None:
    proof = judge("n1", Completed(0, said(PROOF.format(7, state, 2)), b"", 0.5))
    assert (proof.state, proof.detail) == (HostState.UNVERIFIED, "no proof, exit 0")


@GOOD
def test_i5_another_orders_good_news_does_not_undo_our_survivors(state: HostState) -> None:
    lines = (SURVIVOR.format(0), PROOF.format(0, "SURVIVORS", 2), PROOF.format(7, state, 2))
    assert judge("n1", Completed(0, said(*lines), b"", 0.5)).state is HostState.SURVIVORS


@GOOD
@pytest.mark.parametrize("scans", ["0", "1", "-", "many"])
def test_i5_good_news_without_two_scans_is_not_believed(state: HostState, scans: str) -> None:
    line = PROOF.format(0, state, scans)
    assert judge("n1", Completed(0, said(line), b"", 0.5)).state is HostState.UNVERIFIED
    assert Reports("n1").events(parse(line), None, 1.0) == ()


@GOOD
def test_i5_an_answer_for_another_run_is_no_answer(state: HostState) -> None:
    lines = said(PROOF.format(0, state, 2)).decode().splitlines()
    assert proof_of("n1", lines, "r2") is None
    for asked in ("r1", None):
        proof = proof_of("n1", lines, asked)
        assert proof is not None
        assert proof.state is state


@GOOD
def test_i5_a_second_hello_of_another_run_spoils_the_whole_answer(state: HostState) -> None:
    lines = [HELLO, PROOF.format(0, state, 2), "! hello kill r2 boot=1.0"]
    assert proof_of("n1", lines, "r1") is None
