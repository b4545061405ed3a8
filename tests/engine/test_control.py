"""The control socket relays abort requests and guard replies, and tolerates a frozen, dead or foreign peer."""

import contextlib
import json
import os
import queue
import socket
import stat
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from stressor.core import events as ev
from stressor.core.run import begin
from stressor.engine import control
from stressor.engine.control import Accepted, Acknowledged, Gone, Proven, Request, Word, ask
from stressor.engine.control_server import Control
from stressor.model import HostProof, HostState, StopReason, Survivor
from stressor.testing.clock import ManualClock
from stressor.testing.story import a_plan
from tests.disks import frozen_disk
from tests.threads import no_threads

WAIT_S = 10.0
REQUEST = Request("ann", "ssh 10.0.0.9 desk pts/3", "paged")
STATE = begin(a_plan())[0]
DEAD = HostProof("node1", HostState.STOPPED, 5, (), 0.4)


class Ear:
    """Sends an abort request from a thread and queues the replies."""

    def __init__(self, path: Path, *, run: str = "r1", limit_s: float = WAIT_S) -> None:
        self.words: queue.SimpleQueue[Word] = queue.SimpleQueue()
        argv = (path, run, REQUEST, limit_s, self.words.put)
        threading.Thread(target=ask, args=argv, daemon=True).start()

    def next(self) -> Word:
        return self.words.get(timeout=WAIT_S)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def run(tmp_path: Path, clock: ManualClock) -> Iterator[Control]:
    made = Control("r1", clock, queue.SimpleQueue())
    assert made.listen(control.socket_path(tmp_path / "journal.jsonl")) is None
    yield made
    made.close(WAIT_S)


def happen(run: Control, *events: ev.Event) -> None:
    """Pass events to the control server as the run loop would."""
    watch = run.watched(lambda _state, _event, _effects: None)
    for event in events:
        watch(STATE, event, ())


def test_an_abort_reaches_the_decider_with_who_and_why(run: Control, tmp_path: Path) -> None:
    ear = Ear(tmp_path / "control.sock")
    event = run.events.get(timeout=WAIT_S)
    assert isinstance(event, ev.StopRequested)
    assert event.reason is StopReason.ABORTED_ELSEWHERE
    assert event.detail == "stressor abort by ann from ssh 10.0.0.9 desk pts/3: paged"
    assert ear.next() == Accepted()


def test_acknowledgements_and_proofs_are_passed_on_as_they_happen(
    run: Control, tmp_path: Path, clock: ManualClock
) -> None:
    ear = Ear(tmp_path / "control.sock")
    assert ear.next() == Accepted()
    clock.advance(1.0)
    stuck = HostProof("node2", HostState.SURVIVORS, 1, (Survivor(7, "fio", "D", "w", 3.0),), 0.5)
    happen(
        run,
        ev.GuardAcknowledged(1.0, "node1", "beat", 0.01),
        ev.GuardAcknowledged(1.0, "node1", "kill", 0.01),
        ev.HostProven(1.0, DEAD),
        ev.HostProven(1.0, stuck),
    )
    assert [ear.next() for _ in range(3)] == [Acknowledged("node1"), Proven(DEAD), Proven(stuck)]


def test_i5_a_proof_ordered_before_the_request_is_not_passed_on(
    run: Control, tmp_path: Path, clock: ManualClock
) -> None:
    """Neither is a proof that did not come from the host."""
    clock.advance(10.0)
    ear = Ear(tmp_path / "control.sock")
    assert ear.next() == Accepted()
    silent = HostProof("node1", HostState.UNREACHABLE)
    happen(run, ev.HostProven(10.3, DEAD), ev.HostProven(10.3, silent))
    happen(run, ev.GuardAcknowledged(10.4, "end", "kill", 0.01))
    assert ear.next() == Acknowledged("end")


def test_i11_survivors_of_an_earlier_order_reach_the_abort_with_their_uptime(run, clock, tmp_path):
    clock.advance(10.0)
    ear = Ear(tmp_path / "control.sock")
    assert ear.next() == Accepted()
    survivors = HostProof("node1", HostState.SURVIVORS, took_s=5.0, uptime_s=900.25)
    happen(run, ev.HostProven(10.3, survivors))
    assert ear.next() == Proven(survivors)


def test_the_end_of_the_run_is_said(run: Control, tmp_path: Path) -> None:
    ear = Ear(tmp_path / "control.sock")
    assert ear.next() == Accepted()
    run.close(WAIT_S)
    assert ear.next() == Gone("the run has ended")
    assert not (tmp_path / "control.sock").exists()


def test_a_caller_for_whom_there_is_no_thread_costs_neither_the_next_nor_the_end(run: Control, tmp_path: Path) -> None:
    words = list[Word]()
    with no_threads():
        ask(tmp_path / "control.sock", "r1", REQUEST, WAIT_S, words.append)
    assert [type(word) for word in words] == [Gone]
    assert Ear(tmp_path / "control.sock").next() == Accepted()


def test_two_aborts_at_once_hear_both(run: Control, tmp_path: Path) -> None:
    ears = [Ear(tmp_path / "control.sock") for _ in range(2)]
    assert [ear.next() for ear in ears] == [Accepted(), Accepted()]
    happen(run, ev.GuardAcknowledged(1.0, "node1", "kill", 0.01))
    assert [ear.next() for ear in ears] == [Acknowledged("node1")] * 2


def test_only_its_owner_may_write_to_it(run: Control, tmp_path: Path) -> None:
    assert stat.S_IMODE((tmp_path / "control.sock").stat().st_mode) == 0o600


def test_a_deep_state_folder_is_no_obstacle(tmp_path: Path, clock: ManualClock) -> None:
    """sockaddr_un holds only 108 bytes."""
    deep = tmp_path / ("d" * 100) / ("e" * 100)
    deep.mkdir(parents=True)
    made = Control("r1", clock, queue.SimpleQueue())
    assert made.listen(deep / "control.sock") is None
    assert Ear(deep / "control.sock").next() == Accepted()
    made.close(WAIT_S)


def test_a_socket_that_cannot_be_made_is_said_and_is_no_error(tmp_path: Path, clock: ManualClock) -> None:
    made = Control("r1", clock, queue.SimpleQueue())
    assert made.listen(tmp_path / "nowhere" / "control.sock") == "No such file or directory"
    made.close(WAIT_S)


@pytest.mark.parametrize(
    "said",
    [b"", b"\n", b"hello\n", b'{"abort": 1}\n', b"[" * 100_000, b"x" * 10_000, b'{"stop": {}}\n'],
)
def test_what_is_no_request_stops_nothing(run: Control, tmp_path: Path, said: bytes) -> None:
    with socket.socket(socket.AF_UNIX) as caller:
        caller.connect(str(tmp_path / "control.sock"))
        caller.settimeout(WAIT_S)
        answer = b""
        # It may hang up before it has read everything.
        with contextlib.suppress(ConnectionError):
            caller.sendall(said)
            caller.shutdown(socket.SHUT_WR)
            answer = caller.recv(1)
        assert answer == b""
    assert run.events.empty()
    assert Ear(tmp_path / "control.sock").next() == Accepted()


def test_what_a_caller_says_is_one_line_of_ascii(run: Control, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as caller:
        caller.connect(str(tmp_path / "control.sock"))
        words = {"who": "a\x1b[2J\nb\u00e9", "origin": "", "reason": "x" * 999}
        caller.sendall(json.dumps({"abort": words}).encode() + b"\n")
        event = run.events.get(timeout=WAIT_S)
    assert isinstance(event, ev.StopRequested)
    assert event.detail == f"stressor abort by a?[2J?b? from ?: {'x' * 200}"


def test_a_caller_that_reads_nothing_does_not_hold_the_decider(run: Control, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as caller:
        caller.connect(str(tmp_path / "control.sock"))
        caller.sendall(json.dumps({"abort": {}}).encode() + b"\n")
        run.events.get(timeout=WAIT_S)
        # Far more than a socket's buffers hold; the loop's thread is this one.
        happen(run, *(ev.GuardAcknowledged(1.0, "h" * 200, "kill", 0.1) for _ in range(20_000)))


# The client, against arbitrary servers


def listening(path: Path) -> socket.socket:
    server = socket.socket(socket.AF_UNIX)
    server.bind(str(path))
    server.listen(1)
    return server


def test_nobody_at_the_path_is_said_at_once(tmp_path: Path) -> None:
    assert isinstance(Ear(tmp_path / "control.sock").next(), Gone)
    listening(tmp_path / "stale").close()
    assert Ear(tmp_path / "stale").next() == Gone("Connection refused")


def test_a_frozen_run_is_given_up(tmp_path: Path) -> None:
    """The socket accepts the request, but it is never read."""
    with listening(tmp_path / "control.sock"):
        assert isinstance(Ear(tmp_path / "control.sock", limit_s=0.05).next(), Gone)


def answering(path: Path, said: bytes) -> list[Word]:
    """Return the client's messages when the server replies with `payload`."""
    heard: list[Word] = []
    with listening(path) as server:
        caller = threading.Thread(target=ask, args=(path, "r1", REQUEST, WAIT_S, heard.append))
        caller.start()
        with server.accept()[0] as connection:
            connection.recv(65536)
            # The client may disconnect before reading everything.
            with contextlib.suppress(BrokenPipeError):
                connection.sendall(said)
        caller.join(WAIT_S)
    return heard


HELLO = b'{"run": "r1"}\n'


@pytest.mark.parametrize("said", [b"", b"\n", b'{"run": "r2"}\n', b"{}\n", b"[1]\n", b"\xff\n"])
def test_another_run_or_none_is_not_listened_to(tmp_path: Path, said: bytes) -> None:
    assert answering(tmp_path / "c", said) == [Gone("socket does not belong to this run")]


GOOD = {"host": "n", "state": "CLEAN", "stopped": 0, "took_s": 0.5, "survivors": []}
STUCK = {"pid": 7, "comm": "fio", "state": "D", "wchan": "w", "age_s": 3.0}


@pytest.mark.parametrize(
    "change",
    [
        {"state": "FINE"},
        {"state": "UNREACHABLE"},
        {"state": "KEY_CHANGED"},
        {"host": 1},
        {"stopped": "3"},
        {"stopped": True},
        {"took_s": None},
        {"survivors": None},
        {"survivors": [{"pid": 1}]},
        {"survivors": [STUCK]},
    ],
)
def test_i5_what_is_no_whole_proof_of_a_host_is_none(tmp_path: Path, change: dict[str, object]) -> None:
    said = HELLO + json.dumps({"proof": {**GOOD, **change}}).encode() + b"\n"
    assert answering(tmp_path / "c", said) == [Accepted(), Gone("unrecognised reply")]
    whole = HELLO + json.dumps({"proof": GOOD}).encode() + b"\n"
    proof = HostProof("n", HostState.CLEAN, 0, (), 0.5)
    assert answering(tmp_path / "d", whole)[:2] == [Accepted(), Proven(proof)]


def test_a_line_without_an_end_is_given_up(tmp_path: Path) -> None:
    long = HELLO + b"x" * (control.LINE_LIMIT_BYTES + 70_000)
    assert answering(tmp_path / "c", long)[-1] == Gone(f"line exceeds {control.LINE_LIMIT_BYTES} bytes")


STRANGER = """\
import os, socket, sys
server = socket.socket(socket.AF_UNIX)
server.bind(sys.argv[1])
os.seteuid(65534)
server.listen(1)
print("listening", flush=True)
sys.stdin.read()
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="changing the UID requires root")
def test_a_process_of_somebody_else_is_not_asked(tmp_path: Path) -> None:
    """SO_PEERCRED reports the UID at the time of listen()."""
    path = tmp_path / "c"
    argv = (sys.executable, "-c", STRANGER, str(path))
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as stranger:
        assert stranger.stdout is not None
        assert stranger.stdout.readline() == b"listening\n"
        assert Ear(path).next() == Gone("socket is owned by another user")
        stranger.communicate()


ARMED_RUN = """\
import json, queue, sys
from pathlib import Path
from stressor.core import events as ev
from stressor.core.run import begin
from stressor.engine.control_server import Control
from stressor.model import HostProof, HostState
from stressor.testing.clock import ManualClock
from stressor.testing.story import a_plan

run = Control("r1", ManualClock(), queue.SimpleQueue())
assert run.listen(Path(sys.argv[1])) is None
state, seen = begin(a_plan())[0], []
sys.addaudithook(lambda event, args: seen.append(event) if event in ("open", "import") else None)
print("armed", flush=True)
asked = run.events.get(timeout=20)
watch = run.watched(lambda *_: None)
watch(state, ev.GuardAcknowledged(0.0, "n", "kill", 0.0), ())
watch(state, ev.HostProven(0.0, HostProof("n", HostState.CLEAN, 0, (), 0.0)), ())
taken = list(seen)
run.close(20)
print(json.dumps([type(asked).__name__, taken]))
"""


def test_i6_an_armed_run_imports_nothing_and_opens_nothing_to_take_an_order_complaint_43(
    tmp_path: Path,
) -> None:
    path = tmp_path / "c"
    argv = (sys.executable, "-c", ARMED_RUN, str(path))
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as armed:
        assert armed.stdout is not None
        assert armed.stdout.readline() == b"armed\n"
        ear = Ear(path)
        words = [ear.next() for _ in range(4)]
        assert json.loads(armed.stdout.readline()) == ["StopRequested", []]
    assert words[0] == Accepted()
    assert words[1] == Acknowledged("n")
    assert isinstance(words[2], Proven)
    assert words[3] == Gone("the run has ended")


ENDING = """\
import queue, sys
from pathlib import Path
from stressor.engine.control_server import Control
from stressor.testing.clock import ManualClock
control = Control("r1", ManualClock(), queue.SimpleQueue())
print(control.listen(Path(sys.argv[1])), flush=True)
sys.stdin.readline()
control.close(0.5)
sys.exit(98)
"""


@pytest.mark.ssh
@pytest.mark.timeout(180)
def test_a_run_ends_though_the_disk_with_its_socket_hangs(tmp_path: Path) -> None:
    with frozen_disk(tmp_path / "disk") as freeze:
        argv = (sys.executable, "-c", ENDING, str(tmp_path / "disk" / "s"))
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            assert process.stdout.readline() == "None\n"
            freeze()
            process.communicate("go\n", timeout=40)
        assert process.returncode == 98
