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

from stressor.base.model.outcomes import HostProof, HostState, StopReason, Survivor
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import start_run
from stressor.lab.simulation.scenarios import make_plan
from stressor.load.run.control_server import ControlServer
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.safety.abort import control_client
from stressor.safety.abort.control_client import (
    AbortRequest,
    ControlClosed,
    ControlMessage,
    KillAcknowledged,
    RelayedProof,
    RequestAccepted,
    request_abort,
)
from tests.support.fake_clock import ManualClock
from tests.support.faulty_disks import frozen_disk
from tests.support.thread_limits import exhaust_threads

WAIT_S = 10.0
REQUEST = AbortRequest("ann", "ssh 10.0.0.9 desk pts/3", "paged")
STATE = start_run(make_plan(), TRAITS_BY_KIND)[0]
DEAD = HostProof("node1", HostState.STOPPED, 5, (), 0.4)


class BackgroundClient:
    """Sends an abort request from a thread and queues the replies."""

    def __init__(self, path: Path, *, run: str = "r1", limit_s: float = WAIT_S, request=REQUEST) -> None:
        self.messages: queue.SimpleQueue[ControlMessage] = queue.SimpleQueue()
        argv = (path, run, request, limit_s, self.messages.put)
        threading.Thread(target=request_abort, args=argv, daemon=True).start()

    def next_message(self) -> ControlMessage:
        return self.messages.get(timeout=WAIT_S)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def run(tmp_path: Path, clock: ManualClock) -> Iterator[ControlServer]:
    server = ControlServer("r1", clock, queue.SimpleQueue())
    assert server.listen(control_client.get_socket_path(tmp_path / "journal.jsonl")) is None
    yield server
    server.close(WAIT_S)


def emit_events(run: ControlServer, *events: ev.Event) -> None:
    """Pass events to the control server as the run loop would."""
    watch = run.observe_event
    for event in events:
        watch(STATE, event, ())


def test_request_reaches_controller_with_user_and_reason(run: ControlServer, tmp_path: Path) -> None:
    client = BackgroundClient(tmp_path / "control.sock")
    event = run.events.get(timeout=WAIT_S)
    assert isinstance(event, ev.StopRequested)
    assert event.reason is StopReason.ABORTED_ELSEWHERE
    assert event.detail == "stressor abort by ann from ssh 10.0.0.9 desk pts/3: paged"
    assert client.next_message() == RequestAccepted()


def test_acknowledgements_and_proofs_are_relayed(run: ControlServer, tmp_path: Path, clock: ManualClock) -> None:
    client = BackgroundClient(tmp_path / "control.sock")
    assert client.next_message() == RequestAccepted()
    clock.advance(1.0)
    stuck = HostProof("node2", HostState.SURVIVORS, 1, (Survivor(7, "fio", "D", "w", 3.0),), 0.5)
    emit_events(
        run,
        ev.GuardAcknowledged(1.0, "node1", "beat", 0.01),
        ev.GuardAcknowledged(1.0, "node1", "kill", 0.01),
        ev.HostProven(1.0, DEAD),
        ev.HostProven(1.0, stuck),
    )
    assert [client.next_message() for _ in range(3)] == [
        KillAcknowledged("node1"),
        RelayedProof(DEAD),
        RelayedProof(stuck),
    ]


def test_i5_proof_ordered_before_request_is_not_relayed(run: ControlServer, tmp_path: Path, clock: ManualClock) -> None:
    """Neither is a proof that did not come from the host."""
    clock.advance(10.0)
    client = BackgroundClient(tmp_path / "control.sock")
    assert client.next_message() == RequestAccepted()
    silent = HostProof("node1", HostState.UNREACHABLE)
    emit_events(run, ev.HostProven(10.3, DEAD), ev.HostProven(10.3, silent))
    emit_events(run, ev.GuardAcknowledged(10.4, "end", "kill", 0.01))
    assert client.next_message() == KillAcknowledged("end")


def test_i11_survivors_of_an_earlier_order_reach_the_abort_with_their_uptime(run, clock, tmp_path):
    clock.advance(10.0)
    client = BackgroundClient(tmp_path / "control.sock")
    assert client.next_message() == RequestAccepted()
    survivors = HostProof("node1", HostState.SURVIVORS, took_s=5.0, uptime_s=900.25)
    emit_events(run, ev.HostProven(10.3, survivors))
    assert client.next_message() == RelayedProof(survivors)


def test_run_that_ends_at_once_waits_for_its_replies(run: ControlServer, tmp_path: Path, monkeypatch) -> None:
    """On a busy machine, the thread that accepts clients may not run again before the run ends."""
    start, has_ended, sent = threading.Thread.start, threading.Event(), []

    def start_and_stall(thread):
        start(thread)
        if threading.current_thread().name == "control":
            has_ended.wait(WAIT_S)

    def encode_slowly(data):
        has_ended.wait(0.1)
        sent.extend(data)
        return control_client.encode_message(data)

    monkeypatch.setattr(threading.Thread, "start", start_and_stall)
    monkeypatch.setattr("stressor.load.run.control_server.encode_message", encode_slowly)
    BackgroundClient(tmp_path / "control.sock")
    run.events.get(timeout=WAIT_S)
    emit_events(run, ev.HostProven(1.0, DEAD))
    run.close(WAIT_S)
    sent_before_exit = list(sent)
    has_ended.set()
    assert sent_before_exit == ["run", "proof"]


def test_end_of_run_is_reported(run: ControlServer, tmp_path: Path) -> None:
    client = BackgroundClient(tmp_path / "control.sock")
    assert client.next_message() == RequestAccepted()
    run.close(WAIT_S)
    assert client.next_message() == ControlClosed("the run has ended")
    assert not (tmp_path / "control.sock").exists()


def test_server_survives_thread_exhaustion(run: ControlServer, tmp_path: Path) -> None:
    messages = list[ControlMessage]()
    with exhaust_threads():
        request_abort(tmp_path / "control.sock", "r1", REQUEST, WAIT_S, messages.append)
    assert [type(message) for message in messages] == [ControlClosed]
    assert BackgroundClient(tmp_path / "control.sock").next_message() == RequestAccepted()


def test_concurrent_clients_both_get_events(run: ControlServer, tmp_path: Path) -> None:
    clients = [BackgroundClient(tmp_path / "control.sock") for _ in range(2)]
    assert [client.next_message() for client in clients] == [RequestAccepted(), RequestAccepted()]
    emit_events(run, ev.GuardAcknowledged(1.0, "node1", "kill", 0.01))
    assert [client.next_message() for client in clients] == [KillAcknowledged("node1")] * 2


def test_socket_has_mode_0600(run: ControlServer, tmp_path: Path) -> None:
    assert stat.S_IMODE((tmp_path / "control.sock").stat().st_mode) == 0o600


def test_long_socket_path_works(tmp_path: Path, clock: ManualClock) -> None:
    """sockaddr_un holds only 108 bytes."""
    deep = tmp_path / ("d" * 100) / ("e" * 100)
    deep.mkdir(parents=True)
    server = ControlServer("r1", clock, queue.SimpleQueue())
    assert server.listen(deep / "control.sock") is None
    assert BackgroundClient(deep / "control.sock").next_message() == RequestAccepted()
    server.close(WAIT_S)


def test_listen_failure_is_returned_not_raised(tmp_path: Path, clock: ManualClock) -> None:
    server = ControlServer("r1", clock, queue.SimpleQueue())
    assert server.listen(tmp_path / "nowhere" / "control.sock") == "No such file or directory"
    server.close(WAIT_S)


@pytest.mark.parametrize(
    "payload", [b"", b"\n", b"hello\n", b'{"abort": 1}\n', b"[" * 100_000, b"x" * 10_000, b'{"stop": {}}\n']
)
def test_invalid_request_does_not_stop_run(run: ControlServer, tmp_path: Path, payload: bytes) -> None:
    with socket.socket(socket.AF_UNIX) as caller:
        caller.connect(str(tmp_path / "control.sock"))
        caller.settimeout(WAIT_S)
        answer = b""
        # It may hang up before it has read everything.
        with contextlib.suppress(ConnectionError):
            caller.sendall(payload)
            caller.shutdown(socket.SHUT_WR)
            answer = caller.recv(1)
        assert answer == b""
    assert run.events.empty()
    assert BackgroundClient(tmp_path / "control.sock").next_message() == RequestAccepted()


def test_request_text_is_sanitized(run: ControlServer, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as caller:
        caller.connect(str(tmp_path / "control.sock"))
        messages = {"who": "a\x1b[2J\nb\u00e9", "origin": "", "reason": "x" * 999}
        caller.sendall(json.dumps({"abort": messages}).encode() + b"\n")
        event = run.events.get(timeout=WAIT_S)
    assert isinstance(event, ev.StopRequested)
    assert event.detail == f"stressor abort by a?[2J?b\u00e9 from ?: {'x' * 200}"


def test_client_that_never_reads_does_not_block_controller(run: ControlServer, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as caller:
        caller.connect(str(tmp_path / "control.sock"))
        caller.sendall(json.dumps({"abort": {}}).encode() + b"\n")
        run.events.get(timeout=WAIT_S)
        # Far more than a socket's buffers hold; the loop's thread is this one.
        emit_events(run, *(ev.GuardAcknowledged(1.0, "h" * 200, "kill", 0.1) for _ in range(20_000)))


# The client, against arbitrary servers


def listen_on(path: Path) -> socket.socket:
    server = socket.socket(socket.AF_UNIX)
    server.bind(str(path))
    server.listen(1)
    return server


def test_missing_or_stale_socket_closes_at_once(tmp_path: Path) -> None:
    assert isinstance(BackgroundClient(tmp_path / "control.sock").next_message(), ControlClosed)
    listen_on(tmp_path / "stale").close()
    assert BackgroundClient(tmp_path / "stale").next_message() == ControlClosed("Connection refused")


def test_frozen_run_times_out(tmp_path: Path) -> None:
    """The socket accepts the request, but it is never read."""
    with listen_on(tmp_path / "control.sock"):
        assert isinstance(BackgroundClient(tmp_path / "control.sock", limit_s=0.05).next_message(), ControlClosed)


def collect_replies(path: Path, payload: bytes) -> list[ControlMessage]:
    """Return the client's messages when the server replies with `payload`."""
    received: list[ControlMessage] = []
    with listen_on(path) as server:
        caller = threading.Thread(target=request_abort, args=(path, "r1", REQUEST, WAIT_S, received.append))
        caller.start()
        with server.accept()[0] as connection:
            connection.recv(65536)
            # The client may disconnect before reading everything.
            with contextlib.suppress(BrokenPipeError):
                connection.sendall(payload)
        caller.join(WAIT_S)
    return received


HELLO = b'{"run": "r1"}\n'


@pytest.mark.parametrize("payload", [b"", b"\n", b'{"run": "r2"}\n', b"{}\n", b"[1]\n", b"\xff\n"])
def test_wrong_or_missing_run_id_is_rejected(tmp_path: Path, payload: bytes) -> None:
    assert collect_replies(tmp_path / "c", payload) == [ControlClosed("socket does not belong to this run")]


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
def test_i5_invalid_proof_is_rejected(tmp_path: Path, change: dict[str, object]) -> None:
    payload = HELLO + json.dumps({"proof": {**GOOD, **change}}).encode() + b"\n"
    assert collect_replies(tmp_path / "c", payload) == [RequestAccepted(), ControlClosed("unrecognised reply")]
    whole = HELLO + json.dumps({"proof": GOOD}).encode() + b"\n"
    proof = HostProof("n", HostState.CLEAN, 0, (), 0.5)
    assert collect_replies(tmp_path / "d", whole)[:2] == [RequestAccepted(), RelayedProof(proof)]


def test_overlong_line_closes_connection(tmp_path: Path) -> None:
    long = HELLO + b"x" * (control_client.LINE_LIMIT_BYTES + 70_000)
    assert collect_replies(tmp_path / "c", long)[-1] == ControlClosed(
        f"line exceeds {control_client.LINE_LIMIT_BYTES} bytes"
    )


OTHER_USER_SERVER = """\
import os, socket, sys
server = socket.socket(socket.AF_UNIX)
server.bind(sys.argv[1])
os.seteuid(65534)
server.listen(1)
print("listening", flush=True)
sys.stdin.read()
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="changing the UID requires root")
def test_socket_of_other_user_is_rejected(tmp_path: Path) -> None:
    """SO_PEERCRED reports the UID at the time of listen()."""
    path = tmp_path / "c"
    argv = (sys.executable, "-c", OTHER_USER_SERVER, str(path))
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as stranger:
        assert stranger.stdout is not None
        assert stranger.stdout.readline() == b"listening\n"
        assert BackgroundClient(path).next_message() == ControlClosed("socket is owned by another user")
        stranger.communicate()


ARMED_RUN = """\
import json, queue, sys
from pathlib import Path
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import start_run
from stressor.load.run.control_server import ControlServer
from stressor.base.model.outcomes import HostProof
from stressor.base.model.outcomes import HostState
from tests.support.fake_clock import ManualClock
from stressor.lab.simulation.scenarios import make_plan
from stressor.measure.registry import TRAITS_BY_KIND

run = ControlServer("r1", ManualClock(), queue.SimpleQueue())
assert run.listen(Path(sys.argv[1])) is None
state, seen = start_run(make_plan(), TRAITS_BY_KIND)[0], []
sys.addaudithook(lambda event, args: seen.append(event) if event in ("open", "import") else None)
print("armed", flush=True)
request = run.events.get(timeout=20)
watch = run.observe_event
watch(state, ev.GuardAcknowledged(0.0, "n", "kill", 0.0), ())
watch(state, ev.HostProven(0.0, HostProof("n", HostState.CLEAN, 0, (), 0.0)), ())
taken = list(seen)
run.close(20)
print(json.dumps([type(request).__name__, taken]))
"""


def test_i6_abort_request_needs_no_import_or_open_complaint_43(tmp_path: Path) -> None:
    path = tmp_path / "c"
    argv = (sys.executable, "-c", ARMED_RUN, str(path))
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as armed:
        assert armed.stdout is not None
        assert armed.stdout.readline() == b"armed\n"
        client = BackgroundClient(path)
        messages = [client.next_message() for _ in range(4)]
        assert json.loads(armed.stdout.readline()) == ["StopRequested", []]
    assert messages[0] == RequestAccepted()
    assert messages[1] == KillAcknowledged("n")
    assert isinstance(messages[2], RelayedProof)
    assert messages[3] == ControlClosed("the run has ended")


EXITING_RUN = """\
import queue, sys
from pathlib import Path
from stressor.load.run.control_server import ControlServer
from tests.support.fake_clock import ManualClock
control = ControlServer("r1", ManualClock(), queue.SimpleQueue())
print(control.listen(Path(sys.argv[1])), flush=True)
sys.stdin.readline()
control.close(0.5)
sys.exit(98)
"""


@pytest.mark.ssh
@pytest.mark.timeout(180)
def test_run_exits_although_socket_disk_hangs(tmp_path: Path) -> None:
    with frozen_disk(tmp_path / "disk") as freeze:
        argv = (sys.executable, "-c", EXITING_RUN, str(tmp_path / "disk" / "s"))
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            assert process.stdout.readline() == "None\n"
            freeze()
            process.communicate("go\n", timeout=40)
        assert process.returncode == 98


@pytest.mark.parametrize(("reason", "is_automatic"), [("operator", False), ("recover", True)])
def test_i12_request_from_recover_is_marked_automatic(run, tmp_path, reason, is_automatic):
    BackgroundClient(tmp_path / "control.sock", request=AbortRequest("ann", "desk", reason))
    assert run.events.get(timeout=WAIT_S).is_automatic is is_automatic
