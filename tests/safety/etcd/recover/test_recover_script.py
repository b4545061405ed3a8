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

from stressor.safety.etcd.model.diagnosis import WedgeEvidence
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import ClientFiles, Distro, ProcessInfo, RuntimeSocket
from stressor.safety.etcd.recover.kill_target import verify_kill_target
from stressor.safety.etcd.recover.model import SCRIPT_PATH, RecoveryLevel, RecoveryOptions, RecoveryStep
from stressor.safety.etcd.recover.step_runner import SshStepRunner, StepResult, StepState, load_recovery_script
from stressor.safety.etcd.recover.steps import StepBuilder
from tests.support.etcd_cluster import create_ca, issue_certificate
from tests.support.faulty_disks import frozen_disk
from tests.support.recovery_host import (
    SimulatedHost,
    SimulatedRemote,
    get_free_ports,
    get_parent_pid,
    read_process_info,
    wait_until,
)
from tests.support.sshd import is_alive

SHELLS = {"dash": ("dash",), "busybox": ("busybox", "sh"), "bash": ("bash", "--posix")}
INSTALLED_SHELLS = [name for name in SHELLS if shutil.which(name)]
BUILDER = StepBuilder(RecoveryOptions("prod", "r1"), RecoveryLevel.RESTART_ALL)
OTHER_BUILDER = StepBuilder(RecoveryOptions("prod", "r2"), RecoveryLevel.RESTART_ALL)

pytestmark = pytest.mark.slow


@pytest.fixture(params=INSTALLED_SHELLS)
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[SimulatedHost]:
    made = SimulatedHost(tmp_path / "n1", shell=SHELLS[request.param])
    try:
        yield made
    finally:
        made.stop_all()


@pytest.fixture
def run_step(site: SimulatedHost) -> Iterator[Callable[[RecoveryStep], StepResult]]:
    runner = SshStepRunner([site.host], lambda *_: SimulatedRemote(site), SCRIPT_PATH)
    yield lambda step: runner.run_steps((step,), 60.0)[0]
    runner.close()


def build_kill_step(facts: MemberFacts) -> RecoveryStep:
    """Stop the etcd with SIGSTOP and return the step that kills it."""
    kill_target = verify_kill_target(facts)
    assert not isinstance(kill_target, str), kill_target
    with contextlib.suppress(ProcessLookupError):
        os.kill(kill_target.etcd.pid, signal.SIGSTOP)
    return BUILDER.kill_etcd(facts, kill_target, (WedgeEvidence.STOPPED,), with_shim=True)


def list_timers(site: SimulatedHost) -> list[Path]:
    return [path for path in site.folder.glob("*.timer") if is_alive(int(path.read_text()))]


RunStep = Callable[[RecoveryStep], StepResult]


@pytest.mark.ci
def test_i7_only_the_verified_etcd_and_its_shim_are_killed(site: SimulatedHost, run_step: RunStep) -> None:
    """Another etcd on other ports, its shim, and a process that is only named etcd all survive."""
    stale = site.start_etcd("deaf")
    twin = site.start_etcd(db="other", ports=get_free_ports(2))
    named = site.spawn("etcd", "-S", "-c", "import time; time.sleep(600)")
    facts, shim = site.build_facts(stale), get_parent_pid(stale)
    assert run_step(BUILDER.hold_host(facts)).state is StepState.DONE
    result = run_step(build_kill_step(facts))
    assert (result.state, result.detail) == (StepState.DONE, f"ended pid {stale} and its shim {shim}")
    assert not is_alive(stale)
    assert not is_alive(shim)
    assert all(map(is_alive, (twin, get_parent_pid(twin), named.pid)))


@pytest.mark.ci
def test_i7_shim_of_another_process_is_not_killed(site: SimulatedHost, run_step: RunStep) -> None:
    stale, twin = site.start_etcd(), site.start_etcd(db="other", ports=get_free_ports(2))
    facts = site.build_facts(stale, shim=read_process_info(get_parent_pid(twin)))
    run_step(BUILDER.hold_host(facts))
    assert run_step(build_kill_step(facts)).detail == f"ended pid {stale}"
    assert is_alive(get_parent_pid(twin))


@pytest.mark.ci
def test_i7_a_recycled_pid_is_refused(site: SimulatedHost, run_step: RunStep) -> None:
    pid = site.start_etcd()
    real = read_process_info(pid)
    facts = site.build_facts(pid, processes=(replace(real, start_ticks=real.start_ticks - 1),))
    run_step(BUILDER.hold_host(facts))
    result = run_step(build_kill_step(facts))
    assert (result.state, result.detail) == (StepState.REFUSED, f"pid {pid} is another process now")
    assert is_alive(pid)


@pytest.mark.parametrize("lie", ["exe", "lock", "ports", "not held"])
@pytest.mark.ci
def test_i7_kill_is_refused_if_the_host_cannot_verify_it(site: SimulatedHost, run_step: RunStep, lie: str) -> None:
    pid = site.start_etcd()
    facts = site.build_facts(pid)
    if lie != "not held":
        run_step(BUILDER.hold_host(facts))
    argv = list(build_kill_step(facts).argv)
    if lie == "exe":
        argv[10] = "/usr/bin/etcd"
    if lie == "lock":
        (site.folder / "another").touch()
        argv[7] = str(site.folder / "another")
    if lie == "ports":
        argv[5:7] = map(str, get_free_ports(2))
    result = run_step(replace(build_kill_step(facts), argv=tuple(argv)))
    assert result.state is StepState.REFUSED
    assert is_alive(pid)


@pytest.mark.parametrize(
    "sign", [WedgeEvidence.STOPPED, WedgeEvidence.DISK_WAIT, WedgeEvidence.PIPE_WRITE, WedgeEvidence.QUEUE_GROWS]
)
@pytest.mark.ci
def test_i7_etcd_that_has_recovered_is_not_killed(site: SimulatedHost, run_step: RunStep, sign: WedgeEvidence) -> None:
    """Its disk may have recovered while the units were stopped."""
    pid = site.start_etcd()
    facts = site.build_facts(pid)
    run_step(BUILDER.hold_host(facts))
    kill_target = verify_kill_target(facts)
    assert not isinstance(kill_target, str), kill_target
    result = run_step(BUILDER.kill_etcd(facts, kill_target, (sign,), with_shim=True))
    assert (result.state, result.detail) == (StepState.REFUSED, f"pid {pid} is not stuck any more")
    assert is_alive(pid)


def test_a_write_to_a_full_pipe_is_seen_on_the_host(site: SimulatedHost, run_step: RunStep) -> None:
    pid = site.start_etcd("chatty")
    wait_until(lambda: "pipe" in Path(f"/proc/{pid}/wchan").read_text())
    facts = site.build_facts(pid)
    run_step(BUILDER.hold_host(facts))
    kill_target = verify_kill_target(facts)
    assert not isinstance(kill_target, str), kill_target
    assert (
        run_step(BUILDER.kill_etcd(facts, kill_target, (WedgeEvidence.PIPE_WRITE,), with_shim=False)).state
        is StepState.DONE
    )


def test_a_wait_for_a_disk_is_seen_on_the_host(site: SimulatedHost, run_step: RunStep) -> None:
    pid = site.start_etcd("disk")
    wait_until(lambda: read_process_state(pid) == "D")
    facts = site.build_facts(pid)
    run_step(BUILDER.hold_host(facts))
    kill_target = verify_kill_target(facts)
    assert not isinstance(kill_target, str), kill_target
    result = run_step(BUILDER.kill_etcd(facts, kill_target, (WedgeEvidence.DISK_WAIT,), with_shim=False))
    assert (result.state, result.detail) == (StepState.DONE, f"ended pid {pid}")


def read_process_state(pid: int) -> str:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0]


@pytest.mark.ci
def test_i4_kill_is_refused_if_the_host_cannot_run_programs(site: SimulatedHost, run_step: RunStep) -> None:
    facts = site.build_facts(site.start_etcd())
    run_step(BUILDER.hold_host(facts))
    site.hide_program("cat")
    site.hide_program("readlink")
    assert run_step(build_kill_step(facts)).state is StepState.REFUSED


def test_other_listener_on_the_same_port_does_not_block_the_kill(site: SimulatedHost, run_step: RunStep) -> None:
    facts = site.build_facts(site.start_etcd())
    run_step(BUILDER.hold_host(facts))
    with socket.create_server(("127.0.0.2", site.ports[0])):
        assert run_step(build_kill_step(facts)).state is StepState.DONE


def test_etcd_unit_is_stopped_only_after_the_process_is_verified(site: SimulatedHost, run_step: RunStep) -> None:
    pid = site.start_etcd()
    facts = replace(site.build_facts(pid, unit="etcd.service", shim=None), distro=Distro.SYSTEMD)
    (site.folder / "main").write_text(f"MainPID={pid}\n")
    run_step(BUILDER.hold_host(facts))
    assert run_step(BUILDER.stop_unit(facts)).detail == f"stopped nothing: it may run again, MainPID={pid}"
    assert site.read_unit_state() == "active"
    assert run_step(build_kill_step(facts)).state is StepState.DONE
    assert "stop --no-block etcd.service" in site.read_systemctl_log()


def test_etcd_with_a_deleted_executable_is_still_verified(site: SimulatedHost, run_step: RunStep) -> None:
    facts = site.build_facts(site.start_etcd())
    (site.folder / "bin/etcd").unlink()
    run_step(BUILDER.hold_host(facts))
    assert run_step(build_kill_step(facts)).state is StepState.DONE


def test_kill_step_is_idempotent(site: SimulatedHost, run_step: RunStep) -> None:
    facts = site.build_facts(site.start_etcd())
    run_step(BUILDER.hold_host(facts))
    assert run_step(build_kill_step(facts)).state is StepState.DONE
    assert run_step(build_kill_step(facts)).detail == "ended before this step"


@pytest.mark.ci
def test_i7_a_recovery_that_dies_leaves_no_unit_stopped(site: SimulatedHost, run_step: RunStep) -> None:
    site.env["TIMER_S"] = "1"
    facts = site.build_facts(site.start_etcd())
    run_step(BUILDER.hold_host(facts))
    assert run_step(BUILDER.stop_unit(facts)).detail == "stopped"
    assert site.read_unit_state() == "inactive"
    wait_until(lambda: site.read_unit_state() == "active")
    assert "start --no-block rke2-server.service" in site.read_systemctl_log()


def test_each_step_replaces_the_failsafe_timer(site: SimulatedHost, run_step: RunStep) -> None:
    facts = site.build_facts(site.start_etcd())
    run_step(BUILDER.hold_host(facts))
    first = next(site.folder.glob("*.timer"))
    run_step(BUILDER.stop_unit(facts))
    assert f"stop {first.name}" in site.read_systemctl_log()
    wait_until(lambda: len(list_timers(site)) == 1)


def test_a_host_belongs_to_one_recovery(site: SimulatedHost, run_step: RunStep) -> None:
    facts = site.build_facts(site.start_etcd())
    run_step(BUILDER.hold_host(facts))
    held = run_step(OTHER_BUILDER.hold_host(facts))
    assert held.state is StepState.HELD
    assert held.detail.startswith("by recovery r1, for 1")
    assert run_step(OTHER_BUILDER.stop_unit(facts)).state is StepState.REFUSED
    run_step(BUILDER.release_host(facts))
    assert run_step(OTHER_BUILDER.hold_host(facts)).state is StepState.DONE


def test_a_stopped_unit_keeps_its_timer(site: SimulatedHost, run_step: RunStep) -> None:
    facts = site.build_facts(site.start_etcd())
    run_step(BUILDER.hold_host(facts))
    run_step(BUILDER.stop_unit(facts))
    assert run_step(BUILDER.release_host(facts)).state is StepState.REFUSED
    run_step(BUILDER.start_unit(facts))
    assert run_step(BUILDER.release_host(facts)).state is StepState.DONE
    wait_until(lambda: not list_timers(site))


def test_socket_is_moved_only_without_a_listener(site: SimulatedHost, run_step: RunStep) -> None:
    path = site.folder / "c.sock"
    facts = site.build_facts(site.start_etcd(), runtime_socket=RuntimeSocket(str(path)))
    run_step(BUILDER.hold_host(facts))
    with socket.socket(socket.AF_UNIX) as served:
        served.bind(str(path))
        served.listen()
        assert run_step(BUILDER.move_socket(facts)).detail == "socket is served, and left alone"
    assert run_step(BUILDER.move_socket(facts)).state is StepState.DONE
    assert [path.name[:16] for path in site.folder.glob("c.sock*")] == ["c.sock.stressor-"]


def test_a_full_log_pipe_is_read_and_kept(site: SimulatedHost, run_step: RunStep) -> None:
    pid = site.start_etcd("chatty")
    wait_until(lambda: "pipe" in Path(f"/proc/{pid}/wchan").read_text())
    assert run_step(BUILDER.drain_log_pipe(site.build_facts(pid), read_process_info(pid))).state is StepState.DONE
    assert run_step(BUILDER.drain_log_pipe(site.build_facts(pid), read_process_info(pid))).state is StepState.DONE
    saved_log = site.folder / f"run/stressor/recover/etcd-{pid}-{read_process_info(pid).start_ticks}.log"
    wait_until(lambda: saved_log.exists() and saved_log.stat().st_size > 100_000)


def test_storage_probe_passes_and_fails_on_a_stalled_write(site: SimulatedHost, run_step: RunStep) -> None:
    facts = site.build_facts(site.start_etcd())
    assert run_step(BUILDER.probe_storage(facts)).state is StepState.DONE
    assert run_step(BUILDER.probe_storage(replace(facts, data_dir=f"{facts.data_dir}//"))).state is StepState.DONE
    assert not (site.folder / "db/.stressor-probe").exists()
    site.install_program("dd", "exec sleep 5")
    site.install_program("grep", "echo nr_written 7")
    result = run_step(BUILDER.probe_storage(facts))
    assert result.state is StepState.FAILED
    assert "did not respond within 1 s" in result.detail


@pytest.mark.parametrize(
    "answer",
    [
        '{"error":"etcdserver: no leader","code":14,"message":"etcdserver: no leader"}',
        '{"code":14,"message":"etcdserver: no leader"}',
    ],
    ids=["3.5", "3.6"],
)
def test_etcd_error_response_fails_the_step(site: SimulatedHost, run_step: RunStep, answer: str) -> None:
    """curl exits 0 on an error response, and since etcd 3.6 the body has no `error` key."""
    site.hide_program("curl")
    (site.folder / "bin/curl").write_text(f"#!/bin/sh\necho '{answer}'\n")
    files = ClientFiles("/ca", "/cert", "/key")
    facts = site.build_facts(site.start_etcd())
    for step in (BUILDER.read_linearizable(facts, files), BUILDER.defragment_db(facts, files)):
        assert run_step(step).state is StepState.FAILED


def test_storage_probe_fails_on_a_frozen_mount_point(site: SimulatedHost, run_step: RunStep) -> None:
    facts = site.build_facts(site.start_etcd())
    site.install_program("grep", "echo no other writes")
    with frozen_disk(site.folder / "disk") as freeze:
        mounted = replace(facts, data_dir=str(site.folder / "disk"))
        assert run_step(BUILDER.probe_storage(mounted)).state is StepState.DONE
        freeze()
        result = run_step(BUILDER.probe_storage(mounted))
    assert result.state is StepState.FAILED
    assert result.detail.endswith("did not respond within 1 s")


WRITES = 'date +%s%N >>"$SITE/written"; wc -l <"$SITE/written"'


def test_storage_probe_passes_after_a_write_backlog(site: SimulatedHost, run_step: RunStep) -> None:
    """Flushing the load's dirty pages takes over a second; the next flush does not."""
    facts = site.build_facts(site.start_etcd())
    site.install_program("grep", WRITES)
    site.install_program("dd", 'echo >>"$SITE/flushes"; [ "$(wc -l <"$SITE/flushes")" -gt 1 ] || sleep 3')
    result = run_step(BUILDER.probe_storage(facts))
    assert (result.state, result.detail) == (StepState.DONE, "flushed")
    assert (site.folder / "flushes").read_text() == "\n\n"


def test_a_disk_that_stays_busy_is_refused_in_time(site: SimulatedHost, run_step: RunStep) -> None:
    facts = site.build_facts(site.start_etcd())
    site.install_program("grep", WRITES)
    site.install_program("dd", "exec sleep 2")
    probe = BUILDER.probe_storage(facts)
    result = run_step(replace(probe, argv=(*probe.argv[:-1], "3")))
    assert result.state is StepState.FAILED
    assert "is busy for more than 3 s" in result.detail


@pytest.mark.ci
def test_i7_nothing_is_deleted_on_a_host() -> None:
    code = re.sub(r"(?m)^\s*#.*$", "", load_recovery_script().decode())
    assert not re.search(r"\b(rm|rmdir|unlink|shred|truncate|mkfs|wipefs|find|pkill|killall)\b", code)


def test_script_passes_shellcheck() -> None:
    shellcheck = Path(sys.executable).parent / "shellcheck"
    process = subprocess.run((shellcheck, "-"), input=load_recovery_script(), capture_output=True, check=False)
    assert process.stdout == b""


def test_no_db_is_rewritten_on_a_host_that_is_being_recovered(site: SimulatedHost, run_step: RunStep) -> None:
    facts, files = site.build_facts(site.start_etcd()), ClientFiles("/ca", "/cert", "/key")
    assert run_step(BUILDER.hold_host(facts)).state is StepState.DONE
    for step in (OTHER_BUILDER.defragment_db(facts, files), OTHER_BUILDER.compact_history(facts, files)):
        assert (result := run_step(step)).state is StepState.HELD
        assert result.detail.startswith("by recovery r1")


class _FakeApiServer(ThreadingHTTPServer):
    """A fake API server that responds with `body`."""

    body = b"ok"


class _Ready(BaseHTTPRequestHandler):
    server: _FakeApiServer

    def do_GET(self) -> None:
        assert self.path == "/readyz"
        self.send_response(200 if self.server.body == b"ok" else 500)
        self.end_headers()
        self.wfile.write(self.server.body)

    def log_message(self, *_: object) -> None:
        """Suppress request logging."""


@pytest.mark.parametrize("tool", ["curl", "openssl"])
def test_ready_step_checks_the_local_api_server(
    site: SimulatedHost, run_step: RunStep, tmp_path: Path, tool: str
) -> None:
    ca = create_ca(tmp_path)
    certificate = issue_certificate(tmp_path, "server", ca)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate.cert, certificate.key)
    tls.load_verify_locations(ca.cert)
    tls.verify_mode = ssl.CERT_REQUIRED
    web = _FakeApiServer(("127.0.0.1", 0), _Ready)
    web.socket = tls.wrap_socket(web.socket, server_side=True)
    flags = {
        "secure-port": web.server_port,
        "tls-cert-file": certificate.cert,
        "kubelet-client-certificate": certificate.cert,
        "kubelet-client-key": certificate.key,
    }
    server = ProcessInfo(7, "/kube-apiserver", 7, "", tuple(f"--{k}={v}" for k, v in flags.items()))
    step = BUILDER.check_api_ready(site.build_facts(site.start_etcd(), apiserver=server))
    assert step is not None
    if tool == "openssl":
        site.hide_program("curl")
    with contextlib.closing(web.socket):
        threading.Thread(target=web.serve_forever, args=(0.05,), daemon=True).start()
        assert run_step(step).state is StepState.DONE
        web.body = b"[+]ping ok\n[-]etcd failed: reason withheld\nreadyz check failed"
        result = run_step(step)
        assert (result.state, result.detail) == (StepState.FAILED, "[-]etcd failed: reason withheld")
        web.shutdown()
    assert run_step(step).state is StepState.FAILED
