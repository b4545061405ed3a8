"""The guard's PSI, flush and etcd fsync limits.

A limit that is unreadable during arming is refused. One that becomes unreadable later trips.
"""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from stressor.guard.script import Shell
from tests.guard.client import at_once, guard
from tests.guard.test_reading import SHELLS, functions
from tests.guard.trees import alive, eventually, fresh_run, tree

pytestmark = pytest.mark.slow

LOOKS = """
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


def looks(shell: tuple[str, ...], word: str, *steps: str, before: str = "") -> list[str]:
    """Enable the limit `arg`, then check it at each (centiseconds, shell code) step. Return the facts and the trip."""
    return functions(f"{before}\n{LOOKS}", shell, word, *steps).splitlines()


def stalls(*totals_us: int, every_cs: int = 100) -> list[str]:
    steps = ((str(at * every_cs), f"TOTAL_NOW={us}") for at, us in enumerate(totals_us))
    return [word for step in steps for word in step]


PSI = "TOTAL_NOW=0; psi_total() { TOTAL=$TOTAL_NOW; }"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_a_stall_trips_when_the_whole_window_was_stalled(shell: tuple[str, ...]) -> None:
    full = stalls(*range(0, 40_000_000, 1_000_000))
    said = looks(shell, "psi_io_full=95:30", *full, before=PSI)
    assert said == ["facts limit_psi_io_full=95:30", "psi_io_full:100 at 3000"]


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_a_stall_that_pauses_does_not_trip(shell: tuple[str, ...]) -> None:
    nine_in_ten = stalls(*range(0, 90 * 900_000, 900_000))
    said = looks(shell, "psi_io_full=95:30", *nine_in_ten, before=PSI)
    assert said[-1] == f" at {89 * 100}"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_a_window_slides_over_an_earlier_calm(shell: tuple[str, ...]) -> None:
    totals = [0] * 60 + list(range(1_000_000, 20_000_000, 1_000_000))
    said = looks(shell, "psi_memory_full=60:10", *stalls(*totals), before=PSI)
    reason, _, at = said[-1].partition(" at ")
    assert reason.startswith("psi_memory_full:6")
    assert 6500 <= int(at) <= 6700


def disks(*rows: str) -> str:
    return "\n".join(f"   8 0 {row}" for row in rows) + "\n"


def disk(name: str, count: int, ms: int) -> str:
    return f"{name} {' '.join(['7'] * 15)} {count} {ms}"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(
    ("after", "trip"),
    [
        ((disk("sda", 14, 2_500), disk("sdb", 109, 900)), "flush:600:sda at 500"),
        ((disk("sda", 14, 2_100), disk("sdb", 109, 900)), " at 500"),
        ((disk("sda", 11, 5_000), disk("sdb", 9, 900)), " at 500"),  # one flush is no mean
        ((disk("sda", 14, 3), disk("sdc", 10, 9_000)), " at 500"),  # a turn; a new disk
        ((disk("sda", 14, 200), disk("loop0", 99, 99_000)), " at 500"),
    ],
)
def test_a_disk_whose_flushes_take_long_trips(
    shell: tuple[str, ...], tmp_path: Path, after: tuple[str, ...], trip: str
) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    first.write_text(disks(disk("sda", 10, 100), disk("sdb", 9, 900), disk("loop0", 1, 1)))
    second.write_text(disks(*after))
    steps = ("250", f"DISKSTATS={second}", "400", ":", "500", ":")
    said = looks(shell, "flush=500:5", *steps, before=f"DISKSTATS={first}")
    assert said == ["facts limit_flush=500:5", trip]


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("   8 0 sda 1 1 1 1 1 1 1 1 1 1 1 1 1 1 1\n", "old-diskstats"),
        (disks(disk("sda", 0, 0)), "no-flush-yet"),
        ("", "no-diskstats"),
    ],
)
@pytest.mark.ci
def test_i4_a_limit_that_cannot_be_read_is_refused(shell: tuple[str, ...], tmp_path: Path, text: str, why: str) -> None:
    (tmp_path / "stats").write_text(text)
    before = f"DISKSTATS={tmp_path}/stats; psi_total() {{ return 1; }}"
    assert looks(shell, "flush=500:5", before=before) == [
        f"facts limit_flush=refused:{why}",
        " at 0",
    ]
    said = looks(shell, "psi_io_full=95:30", "100", ":", "900", ":", before=before)
    assert said == ["facts limit_psi_io_full=refused:no-psi", " at 900"]


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.ci
def test_i4_a_promised_limit_that_falls_silent_trips(shell: tuple[str, ...]) -> None:
    blind = ("100", "psi_total() { return 1; }", "200", ":", "250", ":", "300", ":", "400", ":")
    said = looks(shell, "psi_io_full=95:30", *blind, before=PSI)
    assert said[-1] == "psi_io_full:unread at 300"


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
    words = 'if whole_number "$1"; then echo "$WHOLE"; else echo no; fi'
    assert functions(words, shell, text) == f"{number}\n"


@pytest.mark.parametrize(
    "words",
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
        "etcd_fsync=0.512:10:http://127.0.0.1/metrics",
        "etcd_fsync=0.512:10:http://$(x):1/metrics",
    ],
)
@at_once()
def test_a_limit_that_is_none_is_misuse(state: Path, shell: Shell, words: str) -> None:
    with guard(state, shell) as client:
        assert client.ask(f"1 arm {fresh_run()} 20 5 me {words}") == "1 err arm usage"


class Etcd(ThreadingHTTPServer):
    """Serves the etcd fsync histogram."""

    daemon_threads = True
    slow, text, asked = 3, "", 0

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_address[1]}/metrics"

    def page(self) -> str:
        name = "etcd_disk_wal_fsync_duration_seconds"
        below = 1_234_567
        return self.text or (
            f'{name}_bucket{{le="0.256"}} 9\n{name}_bucket{{le="0.512"}} 1.234567e+06\n'
            f'{name}_bucket{{le="+Inf"}} {below + self.slow}\n{name}_sum 12.5\n'
            f"{name}_count {below + self.slow}\nother 1\n"
        )


class Page(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        assert isinstance(self.server, Etcd)
        self.server.asked += 1
        body = self.server.page().encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: object = "-", size: object = "-") -> None:
        """Suppress request logging."""


@contextmanager
def etcd() -> Iterator[Etcd]:
    with Etcd(("127.0.0.1", 0), Page) as server:
        thread = threading.Thread(target=server.serve_forever, daemon=True)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@at_once()
def test_a_slow_fsync_of_etcd_trips(state: Path, shell: Shell) -> None:
    run = fresh_run()
    with etcd() as server, tree(env_run=run, count=1) as load, guard(state, shell) as client:
        answer = client.ask(f"1 arm {run} 40 30 me etcd_fsync=0.512:30:{server.url}", within_s=15)
        assert answer.endswith(" limit_etcd_fsync=0.512:30:bash"), answer
        pids = load.pids
        assert client.ask("2 beat") == "2 ok beat"
        server.slow = 5
        assert client.wait_for("! tripped ", within_s=12) == "! tripped etcd_fsync:2"
        assert eventually(lambda: not any(alive(pid) for pid in pids), within_s=5)
        assert (state / run / "tombstone").read_text() == "etcd_fsync:2\n"
        assert client.ask("3 beat") == "3 err beat tripped etcd_fsync:2"


@at_once()
@pytest.mark.ci
def test_i4_an_etcd_that_was_promised_and_falls_silent_trips(state: Path, shell: Shell) -> None:
    with etcd() as server, guard(state, shell) as client:
        client.ask(f"1 arm {fresh_run()} 40 30 me etcd_fsync=0.512:3:{server.url}", within_s=15)
        server.slow = 1  # a new etcd counts from the beginning: no trip
        client.ask("2 beat")
        server.text = "nothing\n"
        assert client.wait_for("! tripped ", within_s=12) == "! tripped etcd_silent"


@at_once()
def test_the_end_of_a_promised_reader_trips(state: Path, shell: Shell) -> None:
    run = fresh_run()
    with etcd() as server, guard(state, shell) as client:
        client.ask(f"1 arm {run} 40 30 me etcd_fsync=0.512:30:{server.url}", within_s=15)
        main = int((state / run / "guard.pid").read_text().split()[0])
        children = Path(f"/proc/{main}/task/{main}/children").read_text().split()
        os.kill(int(children[-1]), signal.SIGKILL)
        assert client.wait_for("! tripped ", within_s=4) == "! tripped etcd_reader"


@pytest.mark.parametrize(("text", "why"), [("nothing\n", "no-answer"), (None, "no-answer")])
@at_once()
@pytest.mark.ci
def test_i4_an_etcd_that_does_not_answer_is_not_promised(state: Path, shell: Shell, text: str | None, why: str) -> None:
    """It does not trip later either."""
    with etcd() as server:
        url, server.text = server.url, text or ""
        if text is None:
            url = "http://127.0.0.1:9/metrics"
        with guard(state, shell) as client:
            words = f"etcd_fsync=0.512:3:{url} psi_memory_full=60:30"
            answer = client.ask(f"1 arm {fresh_run()} 40 30 me {words}", within_s=15)
            assert f" limit_etcd_fsync=refused:{why} limit_psi_memory_full=60:30" in answer
            client.ask("2 watch")
            client.wait_for("! watch 2 ")
            assert client.ask("3 quit") == "3 ok quit"


@at_once()
def test_quit_ends_the_reader_too(state: Path, shell: Shell) -> None:
    with etcd() as server, guard(state, shell) as client:
        client.ask(f"1 arm {fresh_run()} 40 30 me etcd_fsync=0.512:5:{server.url}", within_s=15)
        client.ask("2 quit")
        assert client.process.wait(timeout=5) == 0
        assert eventually(lambda: client.children() == [], within_s=7)  # dash: a sleep of 5 s


@at_once()
def test_a_host_says_beforehand_which_limits_it_could_hold(state: Path, shell: Shell) -> None:
    with etcd() as server, guard(state, shell) as client:
        words = f"psi_memory_full=60:30 etcd_fsync=0.512:3:{server.url}"
        answer = client.ask(f"1 limits {words}")
        assert answer == "1 ok limits limit_psi_memory_full=60:30 limit_etcd_fsync=0.512:3:bash"
        assert client.ask("2 limits") == "2 ok limits"
        assert client.ask("3 limits nonsense") == "3 err limits usage"
        assert client.ask("4 beat") == "4 err beat not-armed"
        answer = client.arm(fresh_run())
        assert "limit_" not in answer
