"""The abort before a recovery waits for slow hosts and for a run's hosts, but not for a dead worker."""

import threading
import time

import pytest

from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import HostProof, HostState
from stressor.safety.abort.kill import KillProgress
from stressor.safety.abort.race import AbortRace


@pytest.mark.parametrize(
    ("run_hosts", "early_states", "is_awaited"),
    [
        ([], [HostState.UNREACHABLE], False),
        (["w1"], [HostState.UNREACHABLE], True),
        ([], [], True),
        ([], [HostState.UNVERIFIED], True),
        ([], [HostState.SURVIVORS, HostState.UNREACHABLE], True),
    ],
)
def test_only_an_unreachable_host_outside_the_run_is_not_awaited(run_hosts, early_states, is_awaited):
    ended = threading.Event()

    def kill_hosts(_hosts):
        for state in early_states:
            yield KillProgress(1.0, HostProof("w1", state), 1, False)
        ended.wait(0.1 if is_awaited else 3.0)
        yield KillProgress(9.0, HostProof("w1", HostState.STOPPED), 2, True, 8.0)

    start_s = time.monotonic() - 8.0
    race = AbortRace(
        kill_hosts,
        (),
        lambda: time.monotonic() - start_s,
        60.0,
        guarded_hosts=frozenset(run_hosts),
        other_hosts_budget_s=5.0,
    )
    list(race.run((Host("w1", ()),)))
    ended.set()
    assert (race.direct_proofs["w1"].state is HostState.STOPPED) == is_awaited
