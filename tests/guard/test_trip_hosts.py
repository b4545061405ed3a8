"""Host conditions that could cause or hide a trip: hardened profiles, a dead guard's worker, no free PIDs."""

import os
import signal
import time
from pathlib import Path

import pytest

from stressor.guard.script import Shell
from tests.guard.client import at_once, guard
from tests.guard.test_trip_limits import etcd
from tests.guard.test_trips import no_forks
from tests.guard.trees import PIDS, alive, cgroup, eventually, fresh_run, tree

pytestmark = pytest.mark.slow

HARDENED = 'export TMOUT=1 BASH_ENV=$0 ENV=$0; readonly TMOUT; exec "$@"'


@at_once()
def test_a_login_that_exports_tmout_read_only_is_no_end_of_the_channel(state: Path, shell: Shell) -> None:
    """bash's read would treat TMOUT as a timeout and report EOF. The readonly flag does not survive exec."""
    profile = state / "profile"
    state.mkdir(parents=True)
    profile.write_text("readonly TMOUT=1\nexport TMOUT\n")
    login = ("bash", "-c", HARDENED, str(profile))
    with guard(state, shell, login=login) as client:
        client.arm(fresh_run())
        time.sleep(2.5)
        assert client.ask("2 beat") == "2 ok beat"


def test_what_a_dead_guard_left_does_not_touch_the_next_run(state: Path, shell: Shell) -> None:
    """Its worker goes on alone, for its own load, while the next guard is armed on the host."""
    old_run, new_run = fresh_run(), fresh_run()
    with guard(state, shell) as old, tree(env_run=old_run, count=1) as old_load:
        old.arm(old_run)
        main = int((state / old_run / "guard.pid").read_text().split()[0])
        worker = int(Path(f"/proc/{main}/task/{main}/children").read_text().split()[0])
        os.kill(main, signal.SIGKILL)
        with guard(state, shell) as new, tree(env_run=new_run, count=1) as new_load:
            new.arm(new_run)
            assert eventually(lambda: old_load.pids == [], within_s=15)
            assert alive(worker)
            assert len(new_load.pids) > 0
            assert (state / old_run / "tombstone").read_text() == "watcher\n"
            assert not (state / new_run / "tombstone").exists()
            assert new.ask("2 beat") == "2 ok beat"


SLOW = """
import os, sys
words = [word.replace("    priority\\n", "    sleep 7; priority\\n") for word in sys.argv[1:]]
os.execvp(words[0], words)
"""


@at_once()
def test_a_host_may_take_its_time_to_arm(state: Path, shell: Shell) -> None:
    """The worker is already running, and must not mistake a slow main for a hung one."""
    with guard(state, shell, login=("python3", "-c", SLOW)) as client:
        client.ask(f"1 arm {fresh_run()} 40 30", within_s=20)
        assert client.said[-1].startswith("1 ok arm ")
        time.sleep(1.5)
        assert client.ask("2 beat") == "2 ok beat"


@at_once(Shell.BUSYBOX, Shell.BASH)
@pytest.mark.ci
def test_i4_a_promised_reader_that_can_no_longer_fork_trips(state: Path, shell: Shell) -> None:
    """Under dash, the tickers would trip first."""
    with cgroup(PIDS) as group, etcd() as server, guard(state, shell, into=group) as client:
        limit = f"etcd_fsync=0.512:4:{server.url}"
        client.ask(f"1 arm {fresh_run()} 60 50 me {limit}", within_s=15)
        with no_forks(group):
            assert client.wait_for("! tripped ", within_s=20) == "! tripped etcd_silent"
