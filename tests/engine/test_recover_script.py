"""recover.sh against real processes, in every installed shell."""

import contextlib
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from stressor.core.killable import target
from stressor.core.ladder import SCRIPT_PATH, Options, Rung, Step
from stressor.core.member import ClientFiles, Distro, Executable, MemberFacts, RuntimeSocket, Sign
from stressor.core.steps import Hand
from stressor.engine.recover_crew import Crew, StepEnded, StepState, script
from tests.disks import frozen_disk
from tests.engine.recover_site import Site, SiteRemote, free_ports, identity, parent, until
from tests.etcds import authority, issued
from tests.sshd import is_alive

SHELLS = {"dash": ("dash",), "busybox": ("busybox", "sh"), "bash": ("bash", "--posix")}
HERE = [name for name in SHELLS if shutil.which(name)]
HAND = Hand(Options("prod", "r1"), Rung.RESTART_ALL)
OTHER = Hand(Options("prod", "r2"), Rung.RESTART_ALL)

pytestmark = pytest.mark.slow


@pytest.fixture(params=HERE)
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    made = Site(tmp_path / "n1", shell=SHELLS[request.param])
    try:
        yield made
    finally:
        made.end()


@pytest.fixture
def do(site: Site) -> Iterator[Callable[[Step], StepEnded]]:
    crew = Crew([site.host], lambda *_: SiteRemote(site), SCRIPT_PATH)
    yield lambda step: crew.work((step,), 60.0)[0]
    crew.close()


def ending(own: MemberFacts) -> Step:
    """Stop the etcd with SIGSTOP and return the step that kills it."""
    found = target(own)
    assert not isinstance(found, str), found
    with contextlib.suppress(ProcessLookupError):
        os.kill(found.etcd.pid, signal.SIGSTOP)
    return HAND.end(own, found, (Sign.STOPPED,), with_shim=True)


def timers(site: Site) -> list[Path]:
    return [one for one in site.folder.glob("*.timer") if is_alive(int(one.read_text()))]


Do = Callable[[Step], StepEnded]


@pytest.mark.ci
def test_i7_only_the_proven_etcd_and_its_own_shim_are_ended(site: Site, do: Do) -> None:
    """Another etcd on other ports, its shim, and a process that is only named etcd all survive."""
    stale = site.etcd("deaf")
    twin = site.etcd(db="other", ports=free_ports(2))
    named = site.spawn("etcd", "-S", "-c", "import time; time.sleep(600)")
    own, shim = site.facts(stale), parent(stale)
    assert do(HAND.hold(own)).state is StepState.DONE
    ended = do(ending(own))
    assert (ended.state, ended.detail) == (StepState.DONE, f"ended pid {stale} and its shim {shim}")
    assert not is_alive(stale)
    assert not is_alive(shim)
    assert all(map(is_alive, (twin, parent(twin), named.pid)))


@pytest.mark.ci
def test_i7_a_shim_that_is_not_its_own_is_left_alone(site: Site, do: Do) -> None:
    stale, twin = site.etcd(), site.etcd(db="other", ports=free_ports(2))
    own = site.facts(stale, shim=identity(parent(twin)))
    do(HAND.hold(own))
    assert do(ending(own)).detail == f"ended pid {stale}"
    assert is_alive(parent(twin))


@pytest.mark.ci
def test_i7_a_recycled_pid_is_refused(site: Site, do: Do) -> None:
    pid = site.etcd()
    real = identity(pid)
    own = site.facts(pid, processes=(replace(real, start_ticks=real.start_ticks - 1),))
    do(HAND.hold(own))
    ended = do(ending(own))
    assert (ended.state, ended.detail) == (StepState.REFUSED, f"pid {pid} is another process now")
    assert is_alive(pid)


@pytest.mark.parametrize("lie", ["exe", "lock", "ports", "not held"])
@pytest.mark.ci
def test_i7_what_is_not_proven_on_the_host_is_refused(site: Site, do: Do, lie: str) -> None:
    pid = site.etcd()
    own = site.facts(pid)
    if lie != "not held":
        do(HAND.hold(own))
    words = list(ending(own).argv)
    if lie == "exe":
        words[10] = "/usr/bin/etcd"
    if lie == "lock":
        (site.folder / "another").touch()
        words[7] = str(site.folder / "another")
    if lie == "ports":
        words[5:7] = map(str, free_ports(2))
    ended = do(replace(ending(own), argv=tuple(words)))
    assert ended.state is StepState.REFUSED
    assert is_alive(pid)


@pytest.mark.parametrize("sign", [Sign.STOPPED, Sign.DISK_WAIT, Sign.PIPE_WRITE, Sign.QUEUE_GROWS])
@pytest.mark.ci
def test_i7_an_etcd_that_goes_on_meanwhile_is_left_alone(site: Site, do: Do, sign: Sign) -> None:
    """Its disk may have recovered while the units were stopped."""
    pid = site.etcd()
    own = site.facts(pid)
    do(HAND.hold(own))
    found = target(own)
    assert not isinstance(found, str), found
    ended = do(HAND.end(own, found, (sign,), with_shim=True))
    assert (ended.state, ended.detail) == (StepState.REFUSED, f"pid {pid} is not stuck any more")
    assert is_alive(pid)


def test_a_write_to_a_full_pipe_is_seen_on_the_host(site: Site, do: Do) -> None:
    pid = site.etcd("chatty")
    until(lambda: "pipe" in Path(f"/proc/{pid}/wchan").read_text())
    own = site.facts(pid)
    do(HAND.hold(own))
    found = target(own)
    assert not isinstance(found, str), found
    assert do(HAND.end(own, found, (Sign.PIPE_WRITE,), with_shim=False)).state is StepState.DONE


def test_a_wait_for_a_disk_is_seen_on_the_host(site: Site, do: Do) -> None:
    pid = site.etcd("disk")
    until(lambda: identity_state(pid) == "D")
    own = site.facts(pid)
    do(HAND.hold(own))
    found = target(own)
    assert not isinstance(found, str), found
    ended = do(HAND.end(own, found, (Sign.DISK_WAIT,), with_shim=False))
    assert (ended.state, ended.detail) == (StepState.DONE, f"ended pid {pid}")


def identity_state(pid: int) -> str:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0]


@pytest.mark.ci
def test_i4_a_host_that_can_run_nothing_does_not_say_that_etcd_has_ended(site: Site, do: Do) -> None:
    own = site.facts(site.etcd())
    do(HAND.hold(own))
    site.hide("cat")
    site.hide("readlink")
    assert do(ending(own)).state is StepState.REFUSED


def test_somebody_else_on_the_same_port_is_not_waited_for(site: Site, do: Do) -> None:
    own = site.facts(site.etcd())
    do(HAND.hold(own))
    with socket.create_server(("127.0.0.2", site.ports[0])):
        assert do(ending(own)).state is StepState.DONE


def test_a_unit_that_is_etcd_itself_is_stopped_only_once_that_is_proven(site: Site, do: Do) -> None:
    pid = site.etcd()
    own = replace(site.facts(pid, unit="etcd.service", shim=None), distro=Distro.SYSTEMD)
    (site.folder / "main").write_text(f"MainPID={pid}\n")
    do(HAND.hold(own))
    assert do(HAND.stop(own)).detail == f"stopped nothing: it may run again, MainPID={pid}"
    assert site.unit() == "active"
    assert do(ending(own)).state is StepState.DONE
    assert "stop --no-block etcd.service" in site.systemctl()


def test_an_etcd_whose_program_was_replaced_is_still_itself(site: Site, do: Do) -> None:
    own = site.facts(site.etcd())
    (site.folder / "bin/etcd").unlink()
    do(HAND.hold(own))
    assert do(ending(own)).state is StepState.DONE


def test_ending_twice_is_ending_once(site: Site, do: Do) -> None:
    own = site.facts(site.etcd())
    do(HAND.hold(own))
    assert do(ending(own)).state is StepState.DONE
    assert do(ending(own)).detail == "ended before this step"


@pytest.mark.ci
def test_i7_a_recovery_that_dies_leaves_no_unit_stopped(site: Site, do: Do) -> None:
    site.env["TIMER_S"] = "1"
    own = site.facts(site.etcd())
    do(HAND.hold(own))
    assert do(HAND.stop(own)).detail == "stopped"
    assert site.unit() == "inactive"
    until(lambda: site.unit() == "active")
    assert "start --no-block rke2-server.service" in site.systemctl()


def test_a_step_puts_the_timer_off_and_there_is_always_one(site: Site, do: Do) -> None:
    own = site.facts(site.etcd())
    do(HAND.hold(own))
    first = next(site.folder.glob("*.timer"))
    do(HAND.stop(own))
    assert f"stop {first.name}" in site.systemctl()
    until(lambda: len(timers(site)) == 1)


def test_a_host_belongs_to_one_recovery(site: Site, do: Do) -> None:
    own = site.facts(site.etcd())
    do(HAND.hold(own))
    held = do(OTHER.hold(own))
    assert held.state is StepState.HELD
    assert held.detail.startswith("by recovery r1, for 1")
    assert do(OTHER.stop(own)).state is StepState.REFUSED
    do(HAND.release(own))
    assert do(OTHER.hold(own)).state is StepState.DONE


def test_a_stopped_unit_keeps_its_timer(site: Site, do: Do) -> None:
    own = site.facts(site.etcd())
    do(HAND.hold(own))
    do(HAND.stop(own))
    assert do(HAND.release(own)).state is StepState.REFUSED
    do(HAND.start(own))
    assert do(HAND.release(own)).state is StepState.DONE
    until(lambda: not timers(site))


def test_a_socket_is_moved_only_when_nobody_listens(site: Site, do: Do) -> None:
    path = site.folder / "c.sock"
    own = site.facts(site.etcd(), runtime_socket=RuntimeSocket(str(path)))
    do(HAND.hold(own))
    with socket.socket(socket.AF_UNIX) as served:
        served.bind(str(path))
        served.listen()
        assert do(HAND.socket(own)).detail == "socket is served, and left alone"
    assert do(HAND.socket(own)).state is StepState.DONE
    assert [one.name[:16] for one in site.folder.glob("c.sock*")] == ["c.sock.stressor-"]


def test_a_full_log_pipe_is_read_and_kept(site: Site, do: Do) -> None:
    pid = site.etcd("chatty")
    until(lambda: "pipe" in Path(f"/proc/{pid}/wchan").read_text())
    assert do(HAND.drain(site.facts(pid), identity(pid))).state is StepState.DONE
    assert do(HAND.drain(site.facts(pid), identity(pid))).state is StepState.DONE
    kept = site.folder / f"run/stressor/recover/etcd-{pid}-{identity(pid).start_ticks}.log"
    until(lambda: kept.exists() and kept.stat().st_size > 100_000)


def test_storage_answers_or_it_does_not(site: Site, do: Do) -> None:
    own = site.facts(site.etcd())
    assert do(HAND.probe(own)).state is StepState.DONE
    assert do(HAND.probe(replace(own, data_dir=f"{own.data_dir}//"))).state is StepState.DONE
    assert not (site.folder / "db/.stressor-probe").exists()
    site.program("dd", "exec sleep 5")
    site.program("grep", "echo nr_written 7")
    ended = do(HAND.probe(own))
    assert ended.state is StepState.FAILED
    assert "did not respond within 1 s" in ended.detail


@pytest.mark.parametrize(
    "answer",
    [
        '{"error":"etcdserver: no leader","code":14,"message":"etcdserver: no leader"}',
        '{"code":14,"message":"etcdserver: no leader"}',
    ],
    ids=["3.5", "3.6"],
)
def test_an_answer_that_says_no_is_no_yes(site: Site, do: Do, answer: str) -> None:
    """curl exits 0 on an error response, and since etcd 3.6 the body has no `error` key."""
    site.hide("curl")
    (site.folder / "bin/curl").write_text(f"#!/bin/sh\necho '{answer}'\n")
    files = ClientFiles("/ca", "/cert", "/key")
    own = site.facts(site.etcd())
    for step in (HAND.read(own, files), HAND.defrag(own, files)):
        assert do(step).state is StepState.FAILED


def test_a_data_folder_that_is_a_frozen_disk_of_its_own_gives_no_answer(site: Site, do: Do) -> None:
    own = site.facts(site.etcd())
    site.program("grep", "echo no other writes")
    with frozen_disk(site.folder / "disk") as freeze:
        mounted = replace(own, data_dir=str(site.folder / "disk"))
        assert do(HAND.probe(mounted)).state is StepState.DONE
        freeze()
        ended = do(HAND.probe(mounted))
    assert ended.state is StepState.FAILED
    assert ended.detail.endswith("did not respond within 1 s")


WRITES = 'date +%s%N >>"$SITE/written"; wc -l <"$SITE/written"'


def test_a_disk_that_has_others_writes_to_do_first_is_well(site: Site, do: Do) -> None:
    """Flushing the load's dirty pages takes over a second; the next flush does not."""
    own = site.facts(site.etcd())
    site.program("grep", WRITES)
    site.program("dd", 'echo >>"$SITE/flushes"; [ "$(wc -l <"$SITE/flushes")" -gt 1 ] || sleep 3')
    ended = do(HAND.probe(own))
    assert (ended.state, ended.detail) == (StepState.DONE, "flushed")
    assert (site.folder / "flushes").read_text() == "\n\n"


def test_a_disk_that_stays_busy_is_refused_in_time(site: Site, do: Do) -> None:
    own = site.facts(site.etcd())
    site.program("grep", WRITES)
    site.program("dd", "exec sleep 2")
    probe = HAND.probe(own)
    ended = do(replace(probe, argv=(*probe.argv[:-1], "3")))
    assert ended.state is StepState.FAILED
    assert "is busy for more than 3 s" in ended.detail


@pytest.mark.ci
def test_i7_nothing_is_deleted_on_a_host() -> None:
    code = re.sub(r"(?m)^\s*#.*$", "", script().decode())
    assert not re.search(r"\b(rm|rmdir|unlink|shred|truncate|mkfs|wipefs|find|pkill|killall)\b", code)


def test_the_script_is_clean_sh() -> None:
    shellcheck = Path(sys.executable).parent / "shellcheck"
    found = subprocess.run((shellcheck, "-"), input=script(), capture_output=True, check=False)
    assert found.stdout == b""


def test_no_db_is_rewritten_on_a_host_that_is_being_recovered(site: Site, do: Do) -> None:
    own, files = site.facts(site.etcd()), ClientFiles("/ca", "/cert", "/key")
    assert do(HAND.hold(own)).state is StepState.DONE
    for step in (OTHER.defrag(own, files), OTHER.compact(own, files)):
        assert (found := do(step)).state is StepState.HELD
        assert found.detail.startswith("by recovery r1")


class _Api(ThreadingHTTPServer):
    """A fake API server that responds with `body`."""

    said = b"ok"


class _Ready(BaseHTTPRequestHandler):
    server: _Api

    def do_GET(self) -> None:
        assert self.path == "/readyz"
        self.send_response(200 if self.server.said == b"ok" else 500)
        self.end_headers()
        self.wfile.write(self.server.said)

    def log_message(self, *_: object) -> None:
        """Suppress request logging."""


@pytest.mark.parametrize("tool", ["curl", "openssl"])
def test_an_api_server_is_asked_on_its_own_host(site: Site, do: Do, tmp_path: Path, tool: str) -> None:
    ca = authority(tmp_path)
    paper = issued(tmp_path, "server", ca)
    wanted = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    wanted.load_cert_chain(paper.cert, paper.key)
    wanted.load_verify_locations(ca.cert)
    wanted.verify_mode = ssl.CERT_REQUIRED
    web = _Api(("127.0.0.1", 0), _Ready)
    web.socket = wanted.wrap_socket(web.socket, server_side=True)
    flags = {
        "secure-port": web.server_port,
        "tls-cert-file": paper.cert,
        "kubelet-client-certificate": paper.cert,
        "kubelet-client-key": paper.key,
    }
    server = Executable(7, "/kube-apiserver", 7, "", tuple(f"--{k}={v}" for k, v in flags.items()))
    step = HAND.ready(site.facts(site.etcd(), apiserver=server))
    assert step is not None
    if tool == "openssl":
        site.hide("curl")
    with contextlib.closing(web.socket):
        threading.Thread(target=web.serve_forever, args=(0.05,), daemon=True).start()
        assert do(step).state is StepState.DONE
        web.said = b"[+]ping ok\n[-]etcd failed: reason withheld\nreadyz check failed"
        ended = do(step)
        assert (ended.state, ended.detail) == (StepState.FAILED, "[-]etcd failed: reason withheld")
        web.shutdown()
    assert do(step).state is StepState.FAILED
