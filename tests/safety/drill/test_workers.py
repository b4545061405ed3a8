"""An interrupted drill kills what it started, without waiting for hung hosts."""

import threading

import pytest

from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import HostProof, HostState
from stressor.safety.drill.model import Canary
from stressor.safety.drill.workers import LATE_KILL_WINDOW_S, DrillWorkers
from tests.support.fake_ssh import FakeHost, FakeRemote

N1, N2 = Host("n1", ()), Host("n2", ())


def kill_cleanly(host: Host, run: str, reason: str, left_s: float) -> HostProof:
    del run, reason
    assert left_s == LATE_KILL_WINDOW_S, "a canary from an in-flight login must be killed too"
    return HostProof(host.name, HostState.STOPPED, 2)


def fail_if_called(canary: Canary) -> bool | None:
    raise AssertionError(f"unexpected kill by pid: {canary}")


@pytest.mark.parametrize(("gone", "killed"), [(True, []), (False, ["d0g"]), (None, ["d0g"])])
def test_canary_is_killed_by_pid_then_by_marks(gone: bool | None, killed: list[str]) -> None:
    workers, by_marks = DrillWorkers(), []
    assert workers.register_run(N1, "d0g")
    workers.register_canary(Canary(N1, "d0g", 4242, "777"))

    def kill(host: Host, run: str, reason: str, left_s: float) -> HostProof:
        by_marks.append(run)
        return kill_cleanly(host, run, reason, left_s)

    ((name, proof),) = workers.interrupt_all(kill, lambda _sleeper: gone)
    assert name == "n1"
    assert proof is not None
    assert proof.state is HostState.STOPPED
    assert by_marks == killed


def test_interrupt_kills_all_registered_runs() -> None:
    workers = DrillWorkers()
    for host, run in ((N1, "d0g"), (N1, "d0c"), (N2, "d0g")):
        assert workers.register_run(host, run)
    workers.unregister_run(N1, "d0g")
    killed: list[tuple[str, str]] = []

    def kill(host: Host, run: str, reason: str, left_s: float) -> HostProof:
        killed.append((host.name, run))
        return kill_cleanly(host, run, reason, left_s)

    assert [host for host, proof in workers.interrupt_all(kill, fail_if_called) if proof is not None] == ["n1", "n2"]
    assert sorted(killed) == [("n1", "d0c"), ("n2", "d0g")]


def test_nothing_starts_after_an_interrupt() -> None:
    workers = DrillWorkers()
    assert workers.interrupt_all(kill_cleanly, fail_if_called) == ()
    assert workers.is_stopping
    assert not workers.register_run(N1, "d0g")
    assert workers.interrupt_all(kill_cleanly, fail_if_called) == ()


def test_hung_host_delays_neither_interrupt_nor_other_kills() -> None:
    workers, forever = DrillWorkers(), threading.Event()
    assert workers.register_run(N1, "d0g")
    assert workers.register_run(N2, "d0g")

    def kill(host: Host, run: str, reason: str, left_s: float) -> HostProof:
        if host is N1:
            forever.wait(50)
        return kill_cleanly(host, run, reason, left_s)

    results = dict(workers.interrupt_all(kill, fail_if_called, wait_s=0.3))
    forever.set()
    assert results["n1"] is None
    assert results["n2"] is not None


def test_kills_proceed_when_all_slots_are_hung() -> None:
    workers, forever = DrillWorkers(), threading.Event()
    blocked = [workers.submit_task(lambda: forever.wait(50)) for _ in range(40)]
    assert workers.register_run(N1, "d0g")
    assert [proof is not None for _, proof in workers.interrupt_all(kill_cleanly, fail_if_called)] == [True]
    forever.set()
    assert all(future.result(timeout=30) for future in blocked)


def test_open_connections_are_closed_by_an_interruption() -> None:
    workers, closed = DrillWorkers(), threading.Event()

    class CloseTrackingRemote(FakeRemote):
        def close(self) -> None:
            closed.set()

    with workers.track_remote(CloseTrackingRemote(FakeHost(N1))):
        assert not closed.is_set()
        workers.interrupt_all(kill_cleanly, fail_if_called)
        assert closed.wait(20)


def test_map_keeps_order_and_stream_yields_when_ready() -> None:
    workers, first = DrillWorkers(), threading.Event()

    def work(name: str) -> tuple[str, ...]:
        if name == "slow":
            assert first.wait(20)
        return (name,)

    assert workers.map_items(str.upper, ("a", "b")) == ("A", "B")
    results = []
    for result in workers.stream_results(work, ["slow", "quick"]):
        results.append(result)
        first.set()
    assert results == ["quick", "slow"]


def test_worker_exception_reaches_the_caller() -> None:
    def bad(_: str) -> tuple[str, ...]:
        raise ValueError("no")

    with pytest.raises(ValueError, match="no"):
        list(DrillWorkers().stream_results(bad, ["a"]))
    with pytest.raises(ValueError, match="no"):
        DrillWorkers().map_items(bad, ["a"])
