"""Host conditions that could cause or hide a trip: hardened profiles, a dead guard's worker, no free PIDs."""

import os
import signal
import time
from pathlib import Path

import pytest

from stressor.safety.guard.script import GuardShell
from tests.safety.guard.client import for_all_shells, start_guard
from tests.safety.guard.test_trip_limits import serve_etcd_metrics
from tests.safety.guard.test_trips import forbid_forks
from tests.safety.guard.trees import PIDS, eventually, is_alive, new_run_id, start_process_tree, temporary_cgroup

pytestmark = pytest.mark.slow

HARDENED = 'export TMOUT=1 BASH_ENV=$0 ENV=$0; readonly TMOUT; exec "$@"'


@for_all_shells()
def test_readonly_tmout_does_not_close_channel(state: Path, shell: GuardShell) -> None:
    """bash's read would treat TMOUT as a timeout and report EOF. The readonly flag does not survive exec."""
    profile = state / "profile"
    state.mkdir(parents=True)
    profile.write_text("readonly TMOUT=1\nexport TMOUT\n")
    login = ("bash", "-c", HARDENED, str(profile))
    with start_guard(state, shell, login=login) as client:
        client.arm(new_run_id())
        time.sleep(2.5)
        assert client.request("2 beat") == "2 ok beat"


def test_dead_guards_worker_does_not_affect_next_run(state: Path, shell: GuardShell) -> None:
    """Its worker goes on alone, for its own load, while the next guard is armed on the host."""
    old_run, new_run = new_run_id(), new_run_id()
    with start_guard(state, shell) as old, start_process_tree(env_run=old_run, count=1) as old_load:
        old.arm(old_run)
        main = int((state / old_run / "guard.pid").read_text().split()[0])
        worker = int(Path(f"/proc/{main}/task/{main}/children").read_text().split()[0])
        os.kill(main, signal.SIGKILL)
        with start_guard(state, shell) as new, start_process_tree(env_run=new_run, count=1) as new_load:
            new.arm(new_run)
            assert eventually(lambda: old_load.pids == [], within_s=15)
            assert is_alive(worker)
            assert len(new_load.pids) > 0
            assert (state / old_run / "tombstone").read_text() == "watcher\n"
            assert not (state / new_run / "tombstone").exists()
            assert new.request("2 beat") == "2 ok beat"


SLOW = """
import os, sys
words = [word.replace("    priority\\n", "    sleep 7; priority\\n") for word in sys.argv[1:]]
os.execvp(words[0], words)
"""


@for_all_shells()
def test_slow_arming_does_not_trip(state: Path, shell: GuardShell) -> None:
    """The worker is already running, and must not mistake a slow main for a hung one."""
    with start_guard(state, shell, login=("python3", "-c", SLOW)) as client:
        client.request(f"1 arm {new_run_id()} 40 30", within_s=20)
        assert client.lines[-1].startswith("1 ok arm ")
        time.sleep(1.5)
        assert client.request("2 beat") == "2 ok beat"


@for_all_shells(GuardShell.BUSYBOX, GuardShell.BASH)
@pytest.mark.ci
def test_i4_etcd_reader_that_cannot_fork_trips(state: Path, shell: GuardShell) -> None:
    """Under dash, the tickers would trip first."""
    with (
        temporary_cgroup(PIDS) as group,
        serve_etcd_metrics() as server,
        start_guard(state, shell, into=group) as client,
    ):
        limit = f"etcd_fsync=0.512:4:{server.url}"
        client.request(f"1 arm {new_run_id()} 60 50 me {limit}", within_s=15)
        with forbid_forks(group):
            assert client.wait_for("! tripped ", within_s=20) == "! tripped etcd_silent"
