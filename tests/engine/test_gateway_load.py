"""Gateway writes follow their grants, are verified by a key count, and end on a frozen route or a bad response."""

import base64
import json
import queue
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import cast

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.engine.gateway import Gateway, emptied
from stressor.engine.gateway_clients import WRITE_S
from stressor.engine.gateway_load import GatewayLoads
from stressor.errors import RemoteError
from stressor.model import Host, LoadResult, Route, Verdict
from stressor.remote.base import Remote, TimedOut, Unreachable, UnreachableReason
from stressor.remote.endpoint import Endpoint
from stressor.testing.clock import ManualClock
from stressor.testing.story import a_plan, one_step

HOST = Host("n1", (Route("10.0.0.1"),))
GATEWAY = Gateway(HOST, Endpoint("127.0.0.1", 2379))
STEP = one_step(kind="control_plane", nodes=("n1",), params={"client": "gateway"}, hold_s=0.02, deadline_s=150.0)
OTHERS = {b"/stressor/r1", b"/stressor/r10", b"/stressor/r12/a", b"/registry/a"}
YES = {"header": {"revision": "7"}}


@dataclass(slots=True)
class Etcd:
    """An in-memory gateway and its host. `lies` overrides the response to a path, which then has no effect. With
    `frozen`, a write blocks until its connection is closed."""

    lies: Mapping[str, tuple[int, object]] = field(default_factory=dict)
    frozen: bool = False
    forwards: bool = True
    keys: set[bytes] = field(default_factory=lambda: set(OTHERS))
    puts: list[tuple[bytes, bytes]] = field(default_factory=list)
    stuck: list["Way"] = field(default_factory=list)

    def connect(self, host: Host) -> Remote:
        return cast(Remote, Way(self, host))

    def answer(self, path: str, body: bytes) -> tuple[int, object]:
        if path in self.lies or not path.startswith("/v3/"):
            return self.lies.get(path, (404, ""))
        said = {k: base64.b64decode(v) for k, v in json.loads(body).items() if v is not True}
        if path.endswith("/status"):
            return 200, YES | {"dbSize": str(4096 * (1 + len(self.puts)))}
        if path.endswith("/put"):
            self.keys.add(said["key"])
            self.puts.append((said["key"], said["value"]))
            return 200, YES
        found = {key for key in self.keys if said["key"] <= key < said["range_end"]}
        if path.endswith("/deleterange"):
            self.keys -= found
        return 200, YES | ({"count": str(len(found))} if found else {})


@dataclass(slots=True)
class Way:
    """One SSH connection."""

    etcd: Etcd
    host: Host
    closed: threading.Event = field(default_factory=threading.Event)

    def run(self, argv: Sequence[str], *, deadline_s: float) -> TimedOut:
        return TimedOut(self.host.name, deadline_s)

    def forward(self, port: int, *, deadline_s: float, address: str) -> "Line | Unreachable":
        no = Unreachable(self.host.name, UnreachableReason.FORBIDDEN, "sshd says no")
        return Line(self) if self.etcd.forwards else no

    def close(self) -> None:
        self.closed.set()


@dataclass(slots=True)
class Line:
    way: Way
    unread: bytes = b""

    def settimeout(self, timeout: float | None) -> None: ...

    def close(self) -> None: ...

    def sendall(self, data: bytes) -> None:
        path = data.split()[1].decode()
        if self.way.etcd.frozen and path.endswith("/put"):
            self.way.etcd.stuck.append(self.way)
            self.way.closed.wait(20.0)
            raise RemoteError("the connection was lost")
        status, said = self.way.etcd.answer(path, data.partition(b"\r\n\r\n")[2])
        body = json.dumps(said)
        self.unread = f"HTTP/1.1 {status} x\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()

    def recv(self, size: int) -> bytes:
        data, self.unread = self.unread[:size], self.unread[size:]
        return data


@dataclass(slots=True)
class Bench:
    etcd: Etcd = field(default_factory=Etcd)
    clock: ManualClock = field(default_factory=ManualClock)
    halted: threading.Event = field(default_factory=threading.Event)
    events: queue.SimpleQueue[ev.Event] = field(default_factory=queue.SimpleQueue)
    notes: dict[str, Mapping[str, object]] = field(default_factory=dict)
    loads: GatewayLoads = field(init=False)

    def start(self) -> str | None:
        known = (a_plan(STEP), self.clock, self.events, {"n1": GATEWAY}, self.etcd.connect)
        self.loads = GatewayLoads(*known, lambda _, topic, data: self.notes.update({topic: data}))
        return self.loads.start(STEP, "n1", self.halted, self.clock.unix_s())

    def granted(self, count: int, until_s: float = 1.0) -> "Bench":
        assert self.start() is None
        self.loads.grant(fx.GrantRequests(0, count, until_s, last=True))
        return self

    def result(self) -> LoadResult:
        event = self.events.get(timeout=10.0)
        assert isinstance(event, ev.LoadFinished)
        return event.result


def until(true: Callable[[], object]) -> None:
    end_s = time.monotonic() + 10.0
    while not true():
        assert time.monotonic() < end_s
        time.sleep(0.005)


def test_what_is_granted_is_written_as_check_perf_would_and_removed() -> None:
    bench = Bench().granted(3)
    found = bench.result()
    assert (found.verdict, found.metrics["etcd_writes_per_s"]) == (Verdict.PASS, 150.0)
    folder = b"/stressor/r1/0/"
    sizes = [(len(key.removeprefix(folder)), len(value)) for key, value in bench.etcd.puts]
    assert sizes == [(256, 1024)] * 3
    assert bench.etcd.keys == OTHERS
    assert bench.notes["etcd_keys"] == {"prefix": "/stressor/r1/", "left": 0}
    assert bench.notes["etcd_db_before"]["members"] != bench.notes["etcd_db_after"]["members"]


def test_the_writes_of_one_grant_are_spread() -> None:
    bench = Bench()
    assert bench.start() is None
    began_s = time.monotonic()
    bench.loads.grant(fx.GrantRequests(0, 4, 1.0))
    until(lambda: len(bench.etcd.puts) == 4)
    bench.halted.set()
    assert time.monotonic() - began_s >= 3 / 150


def test_i2_an_old_grant_lets_nothing_be_written_and_that_is_not_etcds_fault() -> None:
    bench = Bench().granted(3, until_s=0.0)
    found = bench.result()
    assert (bench.etcd.puts, found.verdict) == ([], Verdict.UNKNOWN)
    assert "may have been the limit" in found.problems[0]


def test_i3_a_stop_cuts_a_frozen_way_and_nothing_follows() -> None:
    bench = Bench(Etcd(frozen=True)).granted(2)
    until(lambda: len(bench.etcd.stuck) == 2)
    bench.halted.set()
    until(bench.etcd.stuck[0].closed.is_set)
    with pytest.raises(queue.Empty):
        bench.events.get(timeout=0.05)
    assert "etcd_keys" not in bench.notes


def test_i4_a_frozen_way_ends_the_step_and_leaves_its_keys_owed() -> None:
    bench = Bench(Etcd(frozen=True)).granted(1)
    until(lambda: bench.etcd.stuck)
    bench.clock.advance(WRITE_S + 1.0)
    found = bench.result()
    assert found.verdict is Verdict.UNKNOWN
    assert "no answer within 10 s" in found.problems[0]
    assert bench.etcd.stuck[0].closed.is_set()
    assert "etcd_keys" not in bench.notes


@pytest.mark.parametrize(
    ("path", "answer", "problem"),
    [
        ("put", (200, YES), "3 writes were acknowledged, but etcd has only 0 of the keys"),
        ("put", (200, {}), "an HTTP 200 response that is not from etcd"),
        ("put", (502, "Bad Gateway"), "an HTTP 502 response that is not from etcd"),
        ("range", (200, {}), "the written keys could not be counted"),
        ("range", (200, YES | {"count": "-3"}), "the written keys could not be counted"),
    ],
)
def test_i4_an_answer_that_lies_is_no_measurement(path: str, answer: tuple[int, object], why: str) -> None:
    found = Bench(Etcd({f"/v3/kv/{path}": answer})).granted(3).result()
    assert found.verdict is Verdict.UNKNOWN
    assert why in found.problems[0]


def test_a_no_of_etcd_is_a_failed_write() -> None:
    no = (429, {"code": 8, "message": "etcdserver: mvcc: database space exceeded"})
    found = Bench(Etcd({"/v3/kv/put": no})).granted(3).result()
    assert (found.verdict, found.metrics["etcd_write_error_count"]) == (Verdict.PASS, 3.0)


def test_a_deletion_is_not_taken_at_its_word_and_has_no_root() -> None:
    etcd = Etcd({"/v3/kv/deleterange": (200, YES | {"deleted": "1"})})
    assert emptied(etcd.connect(HOST), GATEWAY, "/stressor/r12/") == 1
    for prefix in ("", "/", "/stressor/r1"):
        with pytest.raises(ValueError, match="invalid key prefix"):
            emptied(etcd.connect(HOST), GATEWAY, prefix)


def test_nothing_starts_without_a_forward_or_after_a_stop() -> None:
    assert "sshd says no" in str(Bench(Etcd(forwards=False)).start())
    bench = Bench()
    bench.halted.set()
    assert bench.start() == "the run was stopped while connecting"
