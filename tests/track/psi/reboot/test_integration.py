"""A maintenance's interfaces: the shell, kubectl, its journal, Prometheus and the command line."""

import queue
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.access.kube.drain import Kubectl
from stressor.access.prometheus.query import TimeSpan
from stressor.base.common.clock import BootClock
from stressor.base.errors import ConfigError, KubeError, Refused
from stressor.base.model.outcomes import StopReason
from stressor.engine.controller import events as ev
from stressor.engine.journal.reader import read_journal
from stressor.engine.journal.writer import JournalWriter
from stressor.load.run.child_process import ChildRunResult, supervise_run
from stressor.track.psi import collector as psi_collector
from stressor.track.psi.cli import psi
from stressor.track.psi.experiment.service import (
    ExperimentMonitor,
    map_run_exit_code,
    observe_and_compare,
    resolve_span,
)
from stressor.track.psi.options import MetricsSourceOptions
from stressor.track.psi.reboot import policy
from stressor.track.psi.reboot.policy import BootLoader, BootState
from stressor.track.psi.reboot.session import JournaledSession, MaintenanceHalted
from tests.support.fake_prometheus import FakePrometheus, build_time_response, serve_prometheus
from tests.support.journals import HEADER

LOCAL_BOOT_ID = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
EMPTY_RESULT = 200, b'{"status":"success","data":{"resultType":"vector","result":[]}}'


@contextmanager
def open_session(folder: Path) -> Iterator[JournaledSession]:
    now = BootClock.start()
    journal = JournalWriter(folder / "journal.jsonl", HEADER, clock=now.now_s)
    try:
        yield JournaledSession(now, queue.SimpleQueue(), journal, print)
    finally:
        journal.close(10.0)


def test_i8_step_is_journaled_first_and_a_stop_is_permanent(tmp_path: Path) -> None:
    with open_session(tmp_path) as session:
        session.begin_step("w1", "reboot")
        assert read_journal(tmp_path / "journal.jsonl").records[-1].data == {"host": "w1", "what": "reboot"}
        session.stops.put(ev.StopRequested(0.0, StopReason.TERMINATED, "SIGTERM"))
        for _ in range(2):
            with pytest.raises(MaintenanceHalted) as halted:
                session.begin_step("w2", "reboot")
            assert halted.value.exit_code == 143
    assert "w2" not in (tmp_path / "journal.jsonl").read_text()


def test_boot_probe_parses_locally_and_rejects_truncated_output() -> None:
    output = subprocess.run(policy.build_boot_query().argv, capture_output=True, text=True, check=True).stdout
    state = policy.parse_boot_state(output)
    assert state is not None
    assert state.boot_id == LOCAL_BOOT_ID
    assert {policy.parse_boot_state(output[:cut]) for cut in range(len(output) - 1)} == {None}
    assert policy.parse_boot_state(output.replace(LOCAL_BOOT_ID, "$(reboot)")) is None


@pytest.mark.parametrize(
    ("read_result", "is_enabled"),
    [
        ("some avg10=0.00 avg60=0.00 avg300=0.00 total=1", True),
        ("cat: x: No such file or directory", False),
        ("cat: x: Operation not supported", False),
        ("cat: x: Permission denied", None),
    ],
)
def test_i4_psi_is_off_only_for_errors_that_prove_it(read_result: str, is_enabled: bool | None) -> None:
    files = "".join(f"{name}={read_result}\n" for name in ("cpu", "io", "memory"))
    boot_frame = f"stressor-facts boot\nboot_id={LOCAL_BOOT_ID}\nend boot\n"
    state = policy.parse_boot_state(f"{boot_frame}stressor-facts psi-support\n{files}end psi-support\n")
    assert state is not None
    assert state.psi is is_enabled


@pytest.mark.parametrize(("boot_id", "code"), [(LOCAL_BOOT_ID, 9), ("another", 78)], ids=["this", "other"])
def test_change_requires_the_same_boot_and_returns_the_exit_code(boot_id: str, code: int) -> None:
    """Shell functions shadow the programs, so the real ones never run."""
    state, harmless = BootState(boot_id, False), "grubby() { return 9; }\nsystemctl() { return 9; }\n"
    for sh, flag, script, *args in (
        policy.build_set_psi_argv(state, BootLoader.GRUBBY, on=True),
        policy.build_reboot_argv(state),
    ):
        argv = (sh, flag, harmless + script.replace(" reboot", " --version"), *args)
        assert subprocess.run(argv, capture_output=True, check=False).returncode == code


def create_fake_kubectl(folder: Path, script: str) -> Kubectl:
    (path := folder / "kubectl").write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return Kubectl(str(path), ("/a", "/b"), "prod")


def test_drain_passes_the_context_and_never_forces(tmp_path: Path) -> None:
    with pytest.raises(KubeError) as failed:
        create_fake_kubectl(tmp_path, 'echo "$KUBECONFIG $*" >&2; exit 1').drain("w1", 60.0, lambda: None)
    args = "/a:/b --context=prod drain --ignore-daemonsets --timeout=60s -- w1"
    assert str(failed.value) == f"kubectl drain w1: {args}"


@pytest.mark.slow
def test_a_stop_ends_a_drain(tmp_path: Path) -> None:
    def stop() -> None:
        raise MaintenanceHalted("SIGINT")

    started_s = time.monotonic()
    with pytest.raises(MaintenanceHalted):
        create_fake_kubectl(tmp_path, "exec sleep 50").drain("w1", 60.0, stop)
    assert time.monotonic() - started_s < 40


def test_stop_reaches_a_child_run_that_is_not_registered_yet(tmp_path: Path) -> None:
    with open_session(tmp_path) as session:
        assert not session.is_stop_requested()
        session.stops.put(ev.StopRequested(0.0, StopReason.ABORTED_ELSEWHERE, "abort"))
        with supervise_run(("/bin/sleep", "50"), {}, session.is_stop_requested) as ran:
            assert map_run_exit_code(ran) == 143


def test_i5_exit_code_is_never_better_than_the_runs() -> None:
    assert [map_run_exit_code(ChildRunResult(code, "", 0.0)) for code in (3, 98, 99, 137)] == [7, 98, 99, 98]


class EmptyPrometheus(FakePrometheus):
    """A Prometheus without any series."""

    def respond(self, query: str) -> tuple[int, bytes]:
        return super().respond(query) if query == "time()" else EMPTY_RESULT


@pytest.mark.slow
def test_missing_baseline_data_halts_before_any_reboot() -> None:
    with serve_prometheus(EmptyPrometheus()) as prometheus:
        monitor = ExperimentMonitor.from_options(MetricsSourceOptions(prometheus.url, None, None, None, (), None))
        assert "no series" in monitor.find_current_gaps()["prometheus_rss_bytes"]
        with pytest.raises(MaintenanceHalted, match="prometheus_rss_bytes: before: no series"):
            observe_and_compare(monitor, lambda name: TimeSpan(name, 1.7e9, 1.7e9 + 7200), pytest.fail)


def test_estimate_uses_counts_from_prometheus() -> None:
    counts = {
        psi_collector.CGROUP_COUNT_QUERY: (200, build_time_response(1500)),
        psi_collector.HEAD_SERIES_QUERY: (200, build_time_response(2e5)),
    }
    with serve_prometheus(FakePrometheus(counts)) as prometheus, serve_prometheus(EmptyPrometheus()) as empty:
        good, bad = (
            CliRunner().invoke(psi, ["estimate", "--prometheus", server.url]) for server in (prometheus, empty)
        )
    assert "9,000 = 1,500 cgroups" in good.stdout
    assert "200,000 of them explain it" in good.stdout
    assert isinstance(bad.exception, Refused)


@pytest.mark.parametrize("text", ["1700000100/1700000000", "1700000000/9900000000"])
def test_reversed_or_future_span_is_a_config_error(text: str) -> None:
    with pytest.raises(ConfigError, match="--before"):
        resolve_span("before", text)


INVENTORY = """\
all:
  vars: {stressor_cluster: prod}
  children:
    control_plane: {hosts: {c1: {ansible_host: 127.0.0.2}}}
    bystanders: {hosts: {b1: {ansible_host: 127.0.0.3}}}
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("args", "message"),
    [
        ("enable --for openshift --confirm prod", "can only be printed"),
        ("enable --for grub --confirm prod --dry-run", "cannot be combined"),
        ("enable --for grub --confirm prod --timeout 5", "not a duration"),
        ("enable --for grub --confirm staging", "the cluster is prod"),
        ("disable --for grub --confirm prod --host b1", "--host b1"),
        ("crossover --for grub --confirm prod --host c1", "--host c1"),
    ],
)
def test_invalid_options_fail_before_any_host_is_contacted(tmp_path: Path, args: str, message: str) -> None:
    (path := tmp_path / "inventory.yaml").write_text(INVENTORY)
    result = CliRunner().invoke(psi, [*args.split(), "--inventory", str(path)])
    assert result.exit_code != 0
    assert message in f"{result.stderr}{result.exception}"
