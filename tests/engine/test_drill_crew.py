"""An interrupted drill kills what it started, without waiting for hung hosts."""

import threading

import pytest

from stressor.engine.drill_crew import LATE_S, Crew
from stressor.engine.sleeper import Sleeper
from stressor.model import Host, HostProof, HostState
from stressor.testing.remote import FakeHost, FakeRemote

N1, N2 = Host("n1", ()), Host("n2", ())


def clean(host: Host, run: str, reason: str, left_s: float) -> HostProof:
    del run, reason
    assert left_s == LATE_S, "a canary from an in-flight login must be killed too"
    return HostProof(host.name, HostState.STOPPED, 2)


def never(sleeper: Sleeper) -> bool | None:
    raise AssertionError(f"unexpected kill by pid: {sleeper}")


@pytest.mark.parametrize(("gone", "killed"), [(True, []), (False, ["d0g"]), (None, ["d0g"])])
def test_a_sleep_is_ended_by_its_pid_and_by_its_marks_where_that_does_not_do(
    gone: bool | None, killed: list[str]
) -> None:
    crew, by_marks = Crew(), []
    assert crew.begin(N1, "d0g")
    crew.asleep(Sleeper(N1, "d0g", 4242, "777"))

    def kill(host: Host, run: str, reason: str, left_s: float) -> HostProof:
        by_marks.append(run)
        return clean(host, run, reason, left_s)

    ((name, proof),) = crew.stop(kill, lambda _sleeper: gone)
    assert name == "n1"
    assert proof is not None
    assert proof.state is HostState.STOPPED
    assert by_marks == killed


def test_what_was_begun_and_is_not_known_to_have_ended_is_killed() -> None:
    crew = Crew()
    for host, run in ((N1, "d0g"), (N1, "d0c"), (N2, "d0g")):
        assert crew.begin(host, run)
    crew.ended(N1, "d0g")
    killed: list[tuple[str, str]] = []

    def kill(host: Host, run: str, reason: str, left_s: float) -> HostProof:
        killed.append((host.name, run))
        return clean(host, run, reason, left_s)

    assert [host for host, proof in crew.stop(kill, never) if proof is not None] == ["n1", "n2"]
    assert sorted(killed) == [("n1", "d0c"), ("n2", "d0g")]


def test_after_an_interruption_nothing_is_begun_any_more() -> None:
    crew = Crew()
    assert crew.stop(clean, never) == ()
    assert crew.stopping
    assert not crew.begin(N1, "d0g")
    assert crew.stop(clean, never) == ()


def test_a_host_that_hangs_holds_up_neither_the_interruption_nor_another_hosts_kill() -> None:
    crew, forever = Crew(), threading.Event()
    assert crew.begin(N1, "d0g")
    assert crew.begin(N2, "d0g")

    def kill(host: Host, run: str, reason: str, left_s: float) -> HostProof:
        if host is N1:
            forever.wait(50)
        return clean(host, run, reason, left_s)

    said = dict(crew.stop(kill, never, wait_s=0.3))
    forever.set()
    assert said["n1"] is None
    assert said["n2"] is not None


def test_whoever_hangs_with_all_turns_taken_does_not_keep_the_kills_from_theirs() -> None:
    crew, forever = Crew(), threading.Event()
    taken = [crew.queue(lambda: forever.wait(50)) for _ in range(40)]
    assert crew.begin(N1, "d0g")
    assert [proof is not None for _, proof in crew.stop(clean, never)] == [True]
    forever.set()
    assert all(future.result(timeout=30) for future in taken)


def test_open_connections_are_closed_by_an_interruption() -> None:
    crew, closed = Crew(), threading.Event()

    class Noticing(FakeRemote):
        def close(self) -> None:
            closed.set()

    with crew.visit(Noticing(FakeHost(N1))):
        assert not closed.is_set()
        crew.stop(clean, never)
        assert closed.wait(20)


def test_results_come_in_order_and_as_they_are_ready() -> None:
    crew, first = Crew(), threading.Event()

    def work(name: str) -> tuple[str, ...]:
        if name == "slow":
            assert first.wait(20)
        return (name,)

    assert crew.each(str.upper, ("a", "b")) == ("A", "B")
    said = []
    for one in crew.stream(work, ["slow", "quick"]):
        said.append(one)
        first.set()
    assert said == ["quick", "slow"]


def test_what_a_thread_raises_is_raised_to_whoever_waits() -> None:
    def bad(_: str) -> tuple[str, ...]:
        raise ValueError("no")

    with pytest.raises(ValueError, match="no"):
        list(Crew().stream(bad, ["a"]))
    with pytest.raises(ValueError, match="no"):
        Crew().each(bad, ["a"])
