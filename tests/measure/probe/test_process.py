"""The probe's process, while its controller is stopped or killed, and while credentials change."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from stressor.access.kube.connection import ApiServerCredentials
from stressor.access.kube.credentials import RefreshingSource
from stressor.access.kube.model import Credential, CredentialError
from stressor.measure.probe.engine import read_boot_time_s
from stressor.measure.probe.messages import ProbeRoute
from stressor.measure.probe.process import READY_LIMIT_S, ProbeProcess
from tests.contract.kube.test_readyz import GOOD, serve_tls
from tests.measure.probe.api_server import RecordingServer, wait_until
from tests.measure.probe.controller import TOKEN

pytestmark = pytest.mark.slow
ARRIVAL_S = 0.5
"""For a request that was sent in time to be read by the server on a busy machine."""


class RunningProbe(NamedTuple):
    api: RecordingServer
    controller: subprocess.Popen[bytes]
    probe_pid: int
    output: Path


@pytest.fixture
def run(tmp_path: Path) -> Iterator[RunningProbe]:
    api, ca_file, output = RecordingServer(), tmp_path / "ca.crt", tmp_path / "output"
    ca_file.write_bytes(GOOD.certificate)
    with serve_tls(GOOD, tmp_path, api.serve) as url, output.open("wb") as file:
        argv = (sys.executable, "-m", "tests.measure.probe.controller", url, str(ca_file))
        with subprocess.Popen(argv, stdout=file, cwd=Path(__file__).parents[3]) as controller:
            try:
                wait_until(lambda: "event.ProbeMeasured" in output.read_text())
                yield RunningProbe(api, controller, find_child(controller.pid), output)
            finally:
                controller.kill()


def read_status(pid: int | str) -> list[str]:
    """Return a process's state and parent, or nothing if it is gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[:2]
    except FileNotFoundError, ProcessLookupError:
        return []


def find_child(parent: int) -> int:
    return next(int(p.name) for p in Path("/proc").glob("[0-9]*") if read_status(p.name)[1:] == [str(parent)])


def test_i2_probe_ends_within_a_second_of_a_sigstop_of_the_controller_and_does_not_resume(run):
    run.controller.send_signal(signal.SIGSTOP)
    stopped_s = read_boot_time_s()
    time.sleep(2.5)
    run.controller.send_signal(signal.SIGCONT)
    assert run.controller.wait(30.0) == 0
    assert run.api.requests[-1].at_s < stopped_s + 1.0 + ARRIVAL_S
    lines = run.output.read_text().splitlines()
    assert (lines.count("effect.GrantProbe"), lines.count("effect.StopProbe")) == (1, 1)
    assert lines[-2:] == ["namespaces at the end: 1", "namespaces left: 0"]


def test_i2_probe_dies_with_a_killed_controller(run):
    visible = b"".join(Path(f"/proc/{run.probe_pid}/{name}").read_bytes() for name in ("cmdline", "environ"))
    assert TOKEN.encode() not in visible
    assert run.api.requests[-1].authorization == f"Bearer {TOKEN}"
    run.controller.kill()
    killed_s = read_boot_time_s()
    wait_until(lambda: read_status(run.probe_pid)[:1] in ([], ["Z"]))
    assert run.api.requests[-1].at_s < killed_s + 1.0 + ARRIVAL_S


def test_run_continues_with_a_note_when_the_probe_dies(run):
    os.kill(run.probe_pid, signal.SIGKILL)
    wait_until(lambda: "the process ended early (exit code -9)" in run.output.read_text())
    wait_until(lambda: "event.SampleTaken" in run.output.read_text().partition("ended early")[2])
    later = run.output.read_text().partition("ended early")[2]
    assert "effect.Finish" not in later
    assert "event.ProbeMeasured" not in later


def test_i3_rejected_token_is_replaced_and_no_grant_revives_a_stopped_probe(tmp_path):
    api, problems = RecordingServer(lambda request: 200 if request.authorization == "Bearer new" else 401), []
    source = RefreshingSource("plugin", lambda is_first: Credential("Bearer old" if is_first else "Bearer new"))
    credentials = ApiServerCredentials(source, GOOD.certificate, "localhost")
    with serve_tls(GOOD, tmp_path, api.serve) as url:
        route = ProbeRoute("cp", url)
        with closing(ProbeProcess([route], credentials, "ns", 20.0, lambda _: None, problems.append)) as probe:
            probe.wait_until_ready()
            probe.grant(read_boot_time_s() + 60.0, may_write=True)
            wait_until(lambda: any(request.authorization == "Bearer new" for request in api.requests))
            wait_until(lambda: problems)
            probe.stop()
            stopped_s = read_boot_time_s()
            probe.grant(stopped_s + 60.0, may_write=True)
            time.sleep(2 * ARRIVAL_S)
    assert api.requests[-1].at_s < stopped_s + ARRIVAL_S
    assert [problem.endswith("cp: HTTP 401") for problem in problems] == [True]


def test_stalled_probe_reports_skipped_requests_and_no_miss(tmp_path):
    api, windows, problems = RecordingServer(lambda _: time.sleep(0.4) or 200), [], []
    source = RefreshingSource("plugin", lambda _: Credential("Bearer t"))
    credentials = ApiServerCredentials(source, GOOD.certificate, "localhost")
    with serve_tls(GOOD, tmp_path, api.serve) as url:
        route = ProbeRoute("cp", url)
        with closing(ProbeProcess([route], credentials, "ns", 10.0, windows.extend, problems.append)) as probe:
            probe.wait_until_ready()
            probe.grant(read_boot_time_s() + 60.0, may_write=True)
            wait_until(lambda: len(api.requests) > 5)
            os.kill(probe.pid, signal.SIGSTOP)
            time.sleep(2.5)
            os.kill(probe.pid, signal.SIGCONT)
            resumed_s = read_boot_time_s()
            wait_until(lambda: any(window.counts and window.from_s > resumed_s for window in windows))
    assert sum(window.skipped for window in windows) >= 18
    assert (sum(window.timeouts + window.errors for window in windows), problems) == (0, [])


def test_credential_that_cannot_be_renewed_gives_a_note(tmp_path):
    class ExpiringSource:
        def get_credential(self, wait_s):
            if wait_s < READY_LIMIT_S:
                raise CredentialError("the plugin failed")
            return Credential("Bearer t")

    credentials, problems = ApiServerCredentials(ExpiringSource(), GOOD.certificate, "localhost"), []
    with serve_tls(GOOD, tmp_path, RecordingServer().serve) as url:
        route = ProbeRoute("cp", url)
        with closing(ProbeProcess([route], credentials, "ns", 10.0, lambda _: None, problems.append)):
            wait_until(lambda: problems)
    assert problems == ["its credential expired, so its requests will fail: the plugin failed; log in again"]
