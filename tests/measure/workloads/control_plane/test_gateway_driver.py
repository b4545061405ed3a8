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

from stressor.access.net.tunnel import HostEndpoint
from stressor.access.ssh.base import Remote, TimedOut, Unreachable, UnreachableReason
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host, Route
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.workloads.control_plane.gateway_driver import (
    WRITE_TIMEOUT_S,
    EtcdGateway,
    GatewayLoadDriver,
    delete_gateway_keys,
)
from tests.support.fake_clock import ManualClock

HOST = Host("n1", (Route("10.0.0.1"),))
GATEWAY = EtcdGateway(HOST, HostEndpoint("127.0.0.1", 2379))
STEP = make_step(kind="control_plane", nodes=("n1",), params={"client": "gateway"}, hold_s=0.02, deadline_s=150.0)
OTHERS = {b"/stressor/r1", b"/stressor/r10", b"/stressor/r12/a", b"/registry/a"}
OK_RESPONSE = {"header": {"revision": "7"}}


@dataclass(slots=True)
class FakeGateway:
    """An in-memory gateway and its host. `lies` overrides the response to a path, which then has no effect. With
    `frozen`, a write blocks until its connection is closed."""

    lies: Mapping[str, tuple[int, object]] = field(default_factory=dict)
    frozen: bool = False
    forwards: bool = True
    keys: set[bytes] = field(default_factory=lambda: set(OTHERS))
    puts: list[tuple[bytes, bytes]] = field(default_factory=list)
    stuck: list[FakeSshConnection] = field(default_factory=list)

    def connect(self, host: Host) -> Remote:
        return cast(Remote, FakeSshConnection(self, host))

    def answer(self, path: str, body: bytes) -> tuple[int, object]:
        if path in self.lies or not path.startswith("/v3/"):
            return self.lies.get(path, (404, ""))
        request = {k: base64.b64decode(v) for k, v in json.loads(body).items() if v is not True}
        if path.endswith("/status"):
            return 200, OK_RESPONSE | {"dbSize": str(4096 * (1 + len(self.puts)))}
        if path.endswith("/put"):
            self.keys.add(request["key"])
            self.puts.append((request["key"], request["value"]))
            return 200, OK_RESPONSE
        matching = {key for key in self.keys if request["key"] <= key < request["range_end"]}
        if path.endswith("/deleterange"):
            self.keys -= matching
        return 200, OK_RESPONSE | ({"count": str(len(matching))} if matching else {})


@dataclass(slots=True)
class FakeSshConnection:
    """One SSH connection."""

    etcd: FakeGateway
    host: Host
    closed: threading.Event = field(default_factory=threading.Event)

    def run(self, argv: Sequence[str], *, deadline_s: float) -> TimedOut:
        return TimedOut(self.host.name, deadline_s)

    def forward(self, port: int, *, deadline_s: float, address: str) -> FakeStream | Unreachable:
        no = Unreachable(self.host.name, UnreachableReason.FORBIDDEN, "sshd says no")
        return FakeStream(self) if self.etcd.forwards else no

    def close(self) -> None:
        self.closed.set()


@dataclass(slots=True)
class FakeStream:
    connection: FakeSshConnection
    unread: bytes = b""

    def settimeout(self, timeout: float | None) -> None: ...

    def close(self) -> None: ...

    def sendall(self, data: bytes) -> None:
        path = data.split()[1].decode()
        if self.connection.etcd.frozen and path.endswith("/put"):
            self.connection.etcd.stuck.append(self.connection)
            self.connection.closed.wait(20.0)
            raise RemoteError("the connection was lost")
        status, response = self.connection.etcd.answer(path, data.partition(b"\r\n\r\n")[2])
        body = json.dumps(response)
        self.unread = f"HTTP/1.1 {status} x\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()

    def recv(self, size: int) -> bytes:
        data, self.unread = self.unread[:size], self.unread[size:]
        return data


@dataclass(slots=True)
class Harness:
    etcd: FakeGateway = field(default_factory=FakeGateway)
    clock: ManualClock = field(default_factory=ManualClock)
    halted: threading.Event = field(default_factory=threading.Event)
    events: queue.SimpleQueue[ev.Event] = field(default_factory=queue.SimpleQueue)
    notes: dict[str, Mapping[str, object]] = field(default_factory=dict)
    driver: GatewayLoadDriver = field(init=False)

    def start(self) -> str | None:
        arguments = (make_plan(STEP), self.clock, self.events, {"n1": GATEWAY}, self.etcd.connect)
        self.driver = GatewayLoadDriver(*arguments, lambda _, topic, data: self.notes.update({topic: data}))
        return self.driver.start(STEP, "n1", self.halted, self.clock.unix_s())

    def start_and_grant(self, count: int, until_s: float = 1.0) -> Harness:
        assert self.start() is None
        self.driver.grant(fx.GrantRequests(0, count, until_s, last=True))
        return self

    def wait_for_result(self) -> LoadResult:
        event = self.events.get(timeout=10.0)
        assert isinstance(event, ev.LoadFinished)
        return event.result


def wait_until(condition: Callable[[], object]) -> None:
    end_s = time.monotonic() + 10.0
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(0.005)


@pytest.mark.slow
def test_granted_writes_match_check_perf_and_are_deleted() -> None:
    harness = Harness().start_and_grant(3)
    result = harness.wait_for_result()
    assert (result.verdict, result.metrics["etcd_writes_per_s"]) == (Verdict.PASS, 150.0)
    folder = b"/stressor/r1/0/"
    sizes = [(len(key.removeprefix(folder)), len(value)) for key, value in harness.etcd.puts]
    assert sizes == [(256, 1024)] * 3
    assert harness.etcd.keys == OTHERS
    assert harness.notes["etcd_keys"] == {"prefix": "/stressor/r1/", "left": 0}
    assert harness.notes["etcd_db_before"]["members"] != harness.notes["etcd_db_after"]["members"]


def test_the_writes_of_one_grant_are_spread() -> None:
    harness = Harness()
    assert harness.start() is None
    began_s = time.monotonic()
    harness.driver.grant(fx.GrantRequests(0, 4, 1.0))
    wait_until(lambda: len(harness.etcd.puts) == 4)
    harness.halted.set()
    assert time.monotonic() - began_s >= 3 / 150


def test_i2_expired_grant_writes_nothing_and_is_unknown() -> None:
    harness = Harness().start_and_grant(3, until_s=0.0)
    result = harness.wait_for_result()
    assert (harness.etcd.puts, result.verdict) == ([], Verdict.UNKNOWN)
    assert "may have been the limit" in result.problems[0]


def test_i3_stop_closes_frozen_connection_and_skips_cleanup() -> None:
    harness = Harness(FakeGateway(frozen=True)).start_and_grant(2)
    wait_until(lambda: len(harness.etcd.stuck) == 2)
    harness.halted.set()
    wait_until(harness.etcd.stuck[0].closed.is_set)
    with pytest.raises(queue.Empty):
        harness.events.get(timeout=0.05)
    assert "etcd_keys" not in harness.notes


def test_i4_frozen_connection_ends_step_without_key_cleanup() -> None:
    harness = Harness(FakeGateway(frozen=True)).start_and_grant(1)
    wait_until(lambda: harness.etcd.stuck)
    harness.clock.advance(WRITE_TIMEOUT_S + 1.0)
    result = harness.wait_for_result()
    assert result.verdict is Verdict.UNKNOWN
    assert "no answer within 10 s" in result.problems[0]
    assert harness.etcd.stuck[0].closed.is_set()
    assert "etcd_keys" not in harness.notes


@pytest.mark.parametrize(
    ("path", "answer", "problem"),
    [
        ("put", (200, OK_RESPONSE), "3 writes were acknowledged, but etcd has only 0 of the keys"),
        ("put", (200, {}), "an HTTP 200 response that is not from etcd"),
        ("put", (502, "Bad Gateway"), "an HTTP 502 response that is not from etcd"),
        ("range", (200, {}), "the written keys could not be counted"),
        ("range", (200, OK_RESPONSE | {"count": "-3"}), "the written keys could not be counted"),
    ],
)
def test_i4_false_or_malformed_response_is_unknown(path: str, answer: tuple[int, object], problem: str) -> None:
    result = Harness(FakeGateway({f"/v3/kv/{path}": answer})).start_and_grant(3).wait_for_result()
    assert result.verdict is Verdict.UNKNOWN
    assert problem in result.problems[0]


@pytest.mark.slow
def test_etcd_error_counts_as_failed_write() -> None:
    rejection = (429, {"code": 8, "message": "etcdserver: mvcc: database space exceeded"})
    result = Harness(FakeGateway({"/v3/kv/put": rejection})).start_and_grant(3).wait_for_result()
    assert (result.verdict, result.metrics["etcd_write_error_count"]) == (Verdict.PASS, 3.0)


def test_deletion_is_verified_and_refuses_root_prefix() -> None:
    etcd = FakeGateway({"/v3/kv/deleterange": (200, OK_RESPONSE | {"deleted": "1"})})
    assert delete_gateway_keys(etcd.connect(HOST), GATEWAY, "/stressor/r12/") == 1
    for prefix in ("", "/", "/stressor/r1"):
        with pytest.raises(ValueError, match="invalid key prefix"):
            delete_gateway_keys(etcd.connect(HOST), GATEWAY, prefix)


def test_nothing_starts_without_a_forward_or_after_a_stop() -> None:
    assert "sshd says no" in str(Harness(FakeGateway(forwards=False)).start())
    harness = Harness()
    harness.halted.set()
    assert harness.start() == "the run was stopped while connecting"
