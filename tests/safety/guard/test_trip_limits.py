"""The guard's PSI, flush and etcd fsync limits.

A limit that is unreadable during arming is refused. One that becomes unreadable later trips.
"""

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from stressor.safety.guard.script import GuardShell
from tests.safety.guard.client import for_all_shells, start_guard
from tests.safety.guard.test_reading import SHELLS, run_guard_functions
from tests.safety.guard.trees import eventually, is_alive, new_run_id, start_process_tree

pytestmark = pytest.mark.slow

CHECK_SCRIPT = """
TRIPPED='' NOW=0 RUN=r DIR=/nowhere
trip() { TRIPPED=$1; }
enable_limits "$1"
echo "facts$LIMIT_FACTS"
shift
while [ "$#" -ge 2 ] && [ -z "$TRIPPED" ]; do
    NOW=$1
    eval "$2"
    watch_limits
    shift 2
done
echo "$TRIPPED at $NOW"
"""


def check_limit(shell: tuple[str, ...], arg: str, *steps: str, before: str = "") -> list[str]:
    """Enable the limit `arg`, then check it at each (centiseconds, shell code) step. Return the facts and the trip."""
    return run_guard_functions(f"{before}\n{CHECK_SCRIPT}", shell, arg, *steps).splitlines()


def make_stall_steps(*totals_us: int, every_cs: int = 100) -> list[str]:
    steps = ((str(index * every_cs), f"TOTAL_NOW={us}") for index, us in enumerate(totals_us))
    return [arg for step in steps for arg in step]


PSI = "TOTAL_NOW=0; psi_total() { TOTAL=$TOTAL_NOW; }"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_a_stall_trips_when_the_whole_window_was_stalled(shell: tuple[str, ...]) -> None:
    full = make_stall_steps(*range(0, 40_000_000, 1_000_000))
    output = check_limit(shell, "psi_io_full=95:30", *full, before=PSI)
    assert output == ["facts limit_psi_io_full=95:30", "psi_io_full:100 at 3000"]


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_a_stall_that_pauses_does_not_trip(shell: tuple[str, ...]) -> None:
    nine_in_ten = make_stall_steps(*range(0, 90 * 900_000, 900_000))
    output = check_limit(shell, "psi_io_full=95:30", *nine_in_ten, before=PSI)
    assert output[-1] == f" at {89 * 100}"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_earlier_idle_time_does_not_dilute_stall(shell: tuple[str, ...]) -> None:
    totals = [0] * 60 + list(range(1_000_000, 20_000_000, 1_000_000))
    output = check_limit(shell, "psi_memory_full=60:10", *make_stall_steps(*totals), before=PSI)
    reason, _, trip_time = output[-1].partition(" at ")
    assert reason.startswith("psi_memory_full:6")
    assert 6500 <= int(trip_time) <= 6700


def format_diskstats(*rows: str) -> str:
    return "\n".join(f"   8 0 {row}" for row in rows) + "\n"


def format_disk_row(name: str, count: int, ms: int) -> str:
    return f"{name} {' '.join(['7'] * 15)} {count} {ms}"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(
    ("after", "trip"),
    [
        ((format_disk_row("sda", 14, 2_500), format_disk_row("sdb", 109, 900)), "flush:600:sda at 500"),
        ((format_disk_row("sda", 14, 2_100), format_disk_row("sdb", 109, 900)), " at 500"),
        ((format_disk_row("sda", 11, 5_000), format_disk_row("sdb", 9, 900)), " at 500"),  # one flush is no mean
        ((format_disk_row("sda", 14, 3), format_disk_row("sdc", 10, 9_000)), " at 500"),  # a turn; a new disk
        ((format_disk_row("sda", 14, 200), format_disk_row("loop0", 99, 99_000)), " at 500"),
    ],
)
def test_a_disk_whose_flushes_take_long_trips(
    shell: tuple[str, ...], tmp_path: Path, after: tuple[str, ...], trip: str
) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    first.write_text(
        format_diskstats(
            format_disk_row("sda", 10, 100), format_disk_row("sdb", 9, 900), format_disk_row("loop0", 1, 1)
        )
    )
    second.write_text(format_diskstats(*after))
    steps = ("250", f"DISKSTATS={second}", "400", ":", "500", ":")
    output = check_limit(shell, "flush=500:5", *steps, before=f"DISKSTATS={first}")
    assert output == ["facts limit_flush=500:5", trip]


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("   8 0 sda 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1\n", "old-diskstats"),
        (format_diskstats(format_disk_row("sda", 0, 0)), "no-flush-yet"),
        ("", "no-diskstats"),
    ],
)
@pytest.mark.ci
def test_i4_a_limit_that_cannot_be_read_is_refused(
    shell: tuple[str, ...], tmp_path: Path, text: str, reason: str
) -> None:
    (tmp_path / "stats").write_text(text)
    before = f"DISKSTATS={tmp_path}/stats; psi_total() {{ return 1; }}"
    assert check_limit(shell, "flush=500:5", before=before) == [f"facts limit_flush=refused:{reason}", " at 0"]
    output = check_limit(shell, "psi_io_full=95:30", "100", ":", "900", ":", before=before)
    assert output == ["facts limit_psi_io_full=refused:no-psi", " at 900"]


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.ci
def test_i4_enabled_limit_trips_when_unreadable(shell: tuple[str, ...]) -> None:
    blind = ("100", "psi_total() { return 1; }", "200", ":", "250", ":", "300", ":", "400", ":")
    output = check_limit(shell, "psi_io_full=95:30", *blind, before=PSI)
    assert output[-1] == "psi_io_full:unread at 300"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(
    ("text", "number"),
    [
        ("0", "0"),
        ("1234", "1234"),
        ("1e+06", "1000000"),
        ("1.234567e+06", "1234567"),
        ("1.2345678e+08", "123456780"),
        ("1.5e+00", "no"),
        ("1e-05", "no"),
        ("NaN", "no"),
        ("", "no"),
    ],
)
def test_counts_are_read_as_go_writes_them(shell: tuple[str, ...], text: str, number: str) -> None:
    script = 'if whole_number "$1"; then echo "$WHOLE"; else echo no; fi'
    assert run_guard_functions(script, shell, text) == f"{number}\n"


@pytest.mark.parametrize(
    "limit_args",
    [
        "psi_io_full",
        "psi_io_full=95",
        "psi_io_full=0:30",
        "psi_io_full=95:0.5",
        "psi_disk_full=95:30",
        "flush=5x:5",
        "flush=500:5 flush=600:5",
        "etcd_fsync=0.512:10",
        "etcd_fsync=0.512:10:https://127.0.0.1:2379/metrics",
        "etcd_fsync=0.512:10:https://127.0.0.1:2379/metrics,/ca,/cert",
        "etcd_fsync=0.512:10:http://127.0.0.1/metrics",
        "etcd_fsync=0.512:10:http://$(x):1/metrics",
    ],
)
@for_all_shells()
def test_invalid_limit_is_a_usage_error(state: Path, shell: GuardShell, limit_args: str) -> None:
    with start_guard(state, shell) as client:
        assert client.request(f"1 arm {new_run_id()} 20 5 me {limit_args}") == "1 err arm usage"


class FakeEtcd(ThreadingHTTPServer):
    """Serves the etcd fsync histogram."""

    daemon_threads = True
    slow, text, request_count = 3, "", 0

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_address[1]}/metrics"

    def render_metrics(self) -> str:
        name = "etcd_disk_wal_fsync_duration_seconds"
        below = 1_234_567
        return self.text or (
            f'{name}_bucket{{le="0.256"}} 9\n{name}_bucket{{le="0.512"}} 1.234567e+06\n'
            f'{name}_bucket{{le="+Inf"}} {below + self.slow}\n{name}_sum 12.5\n'
            f"{name}_count {below + self.slow}\nother 1\n"
        )


class MetricsHandler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        assert isinstance(self.server, FakeEtcd)
        self.server.request_count += 1
        body = self.server.render_metrics().encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: object = "-", size: object = "-") -> None:
        """Suppress request logging."""


@contextmanager
def serve_etcd_metrics() -> Iterator[FakeEtcd]:
    with FakeEtcd(("127.0.0.1", 0), MetricsHandler) as server:
        thread = threading.Thread(target=server.serve_forever, daemon=True)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@for_all_shells()
def test_a_slow_fsync_of_etcd_trips(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with (
        serve_etcd_metrics() as server,
        start_process_tree(env_run=run, count=1) as load,
        start_guard(state, shell) as client,
    ):
        answer = client.request(f"1 arm {run} 40 30 me etcd_fsync=0.512:30:{server.url}", within_s=15)
        assert answer.endswith(" limit_etcd_fsync=0.512:30:bash"), answer
        pids = load.pids
        assert client.request("2 beat") == "2 ok beat"
        server.slow = 5
        assert client.wait_for("! tripped ", within_s=12) == "! tripped etcd_fsync:2"
        assert eventually(lambda: not any(is_alive(pid) for pid in pids), within_s=5)
        assert (state / run / "tombstone").read_text() == "etcd_fsync:2\n"
        assert client.request("3 beat") == "3 err beat tripped etcd_fsync:2"


@for_all_shells()
@pytest.mark.ci
def test_i4_etcd_that_stops_answering_trips(state: Path, shell: GuardShell) -> None:
    with serve_etcd_metrics() as server, start_guard(state, shell) as client:
        client.request(f"1 arm {new_run_id()} 40 30 me etcd_fsync=0.512:3:{server.url}", within_s=15)
        server.slow = 1  # a new etcd counts from the beginning: no trip
        client.request("2 beat")
        server.text = "nothing\n"
        assert client.wait_for("! tripped ", within_s=12) == "! tripped etcd_silent"


@for_all_shells()
def test_death_of_etcd_reader_trips(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with serve_etcd_metrics() as server, start_guard(state, shell) as client:
        client.request(f"1 arm {run} 40 30 me etcd_fsync=0.512:30:{server.url}", within_s=15)
        main = int((state / run / "guard.pid").read_text().split()[0])
        children = Path(f"/proc/{main}/task/{main}/children").read_text().split()
        os.kill(int(children[-1]), signal.SIGKILL)
        assert client.wait_for("! tripped ", within_s=4) == "! tripped etcd_reader"


@for_all_shells()
def test_tombstone_that_only_the_etcd_reader_sees_does_not_trip(state: Path, shell: GuardShell) -> None:
    """Cleanup's tombstone can come and go between two of main's ticks. Main is stopped here, so that it misses it."""
    run, poll_s = new_run_id(), 5
    with serve_etcd_metrics() as server, start_guard(state, shell) as client:
        client.request(f"1 arm {run} 40 30 me etcd_fsync=0.512:30:{server.url}", within_s=15)
        main = int((state / run / "guard.pid").read_text().split()[0])
        # One request comes from arming, and the next is the reader's first poll.
        assert eventually(lambda: server.request_count == 2, within_s=5)
        # Main may only be stopped around the next poll: after 5 s of silence, the worker takes over.
        time.sleep(poll_s - 1)
        os.kill(main, signal.SIGSTOP)
        (state / run / "tombstone").write_text("cleanup\n")
        time.sleep(2)
        (state / run / "tombstone").unlink()
        os.kill(main, signal.SIGCONT)
        server.slow = 5
        assert client.wait_for("! tripped ", within_s=12) == "! tripped etcd_fsync:2"


@for_all_shells()
def test_etcd_is_not_polled_after_a_kill(state: Path, shell: GuardShell) -> None:
    with serve_etcd_metrics() as server, start_guard(state, shell) as client:
        client.request(f"1 arm {new_run_id()} 40 30 me etcd_fsync=0.512:30:{server.url}", within_s=15)
        assert eventually(lambda: server.request_count == 2, within_s=5)
        client.kill(2)
        assert not eventually(lambda: server.request_count > 2, within_s=7)


@pytest.mark.parametrize(("text", "reason"), [("nothing\n", "no-answer"), (None, "no-answer")])
@for_all_shells()
@pytest.mark.ci
def test_i4_unreachable_etcd_limit_is_refused(state: Path, shell: GuardShell, text: str | None, reason: str) -> None:
    """It does not trip later either."""
    with serve_etcd_metrics() as server:
        url, server.text = server.url, text or ""
        if text is None:
            url = "http://127.0.0.1:9/metrics"
        with start_guard(state, shell) as client:
            limit_args = f"etcd_fsync=0.512:3:{url} psi_memory_full=60:30"
            answer = client.request(f"1 arm {new_run_id()} 40 30 me {limit_args}", within_s=15)
            assert f" limit_etcd_fsync=refused:{reason} limit_psi_memory_full=60:30" in answer
            client.request("2 watch")
            client.wait_for("! watch 2 ")
            assert client.request("3 quit") == "3 ok quit"


@for_all_shells()
def test_quit_ends_the_reader_too(state: Path, shell: GuardShell) -> None:
    with serve_etcd_metrics() as server, start_guard(state, shell) as client:
        client.request(f"1 arm {new_run_id()} 40 30 me etcd_fsync=0.512:5:{server.url}", within_s=15)
        client.request("2 quit")
        assert client.process.wait(timeout=5) == 0
        assert eventually(lambda: client.list_pids() == [], within_s=7)  # dash: a sleep of 5 s


@for_all_shells()
def test_limits_command_reports_supported_limits(state: Path, shell: GuardShell) -> None:
    with serve_etcd_metrics() as server, start_guard(state, shell) as client:
        limit_args = f"psi_memory_full=60:30 etcd_fsync=0.512:3:{server.url}"
        answer = client.request(f"1 limits {limit_args}")
        assert answer == "1 ok limits limit_psi_memory_full=60:30 limit_etcd_fsync=0.512:3:bash"
        assert client.request("2 limits") == "2 ok limits"
        assert client.request("3 limits nonsense") == "3 err limits usage"
        assert client.request("4 beat") == "4 err beat not-armed"
        answer = client.arm(new_run_id())
        assert "limit_" not in answer
