"""Real faults between a run and its cluster (the `faults` experiment).

After each, the verdict is correct, the report agrees, and cleanup leaves nothing.
"""

import base64
import json
import select
import signal
import socket
import stat
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from bench.abort.processes import ProcessHandle
from stressor.lab import build, cgroups
from stressor.lab import host as hosting
from stressor.lab.paths import list_default_hosts, resolve_lab_paths
from stressor.lab.state import LabState
from tests.e2e.conftest import render_cpu_phases
from tests.e2e.harness import LabHarness, RunProcess, wait_for
from tests.e2e.misconfigurations import LabSetup
from tests.e2e.test_controller_host_faults import NODES, relocate_state
from tests.e2e.toxiproxy import run_proxy
from tests.e2e.webhook import serve_mutating_webhook
from tests.support.certificates import resign_token_with_expiry, write_certificate

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(400)]
SHORT = render_cpu_phases(hold="10s", deadline="25s")
LONG = render_cpu_phases(hold="200s", deadline="230s")
SLEEP = """\
#include <errno.h>
#include <sys/syscall.h>
#include <unistd.h>
int clock_nanosleep(int clock, int flags, const void *until, void *left) {
    return syscall(SYS_clock_nanosleep, clock, flags, until, left) ? errno : 0;
}
"""
"""libfaketime 0.9.10 breaks absolute sleeps on the monotonic clock, which Python uses."""


@pytest.fixture
def lab_setup(bed: LabHarness, tmp_path: Path) -> LabSetup:
    """The lab with a private inventory and state directory."""
    (tmp_path / "state").mkdir()
    document = yaml.safe_load(bed.inventory_path.read_text())
    return LabSetup(relocate_state(bed, tmp_path / "state"), tmp_path, document)


@contextmanager
def run_until_loaded(lab_setup: LabSetup, phases: str = SHORT) -> Iterator[RunProcess]:
    (path := lab_setup.folder / "phases.yaml").write_text(phases)
    log, bed = lab_setup.folder / "run.log", lab_setup.bed
    run = bed.start(path, "--inventory", str(lab_setup.write_inventory()), log=log, nodes=NODES)
    try:
        run.wait_loading()
        yield run
        assert "Traceback" not in run.read_output()
        report = json.loads(bed.stressor("report", run.name, "-o", "json").stdout)
        print(f"\nexit {report['exit_code']}: {report['summary']}")
        assert report["exit_code"] == run.wait_for_exit()
        assert not any(bed.list_marked_processes(host, run.name) for host in NODES)
        cleaned = bed.stressor("cleanup", "--run", run.name)
        assert cleaned.returncode == 0, cleaned.stdout + cleaned.stderr
        assert run.name not in bed.kubectl("get", "namespaces")
    finally:
        run.clean_up()


@pytest.mark.parametrize("fault", ["slow", "reset", "half-open", "cut"])
def test_faulty_api_connection_ends_with_a_correct_verdict(lab_setup: LabSetup, fault: str) -> None:
    """If no result arrives, the step's deadline ends the run."""
    kubeconfig = lab_setup.load_kubeconfig()
    cluster = kubeconfig["clusters"][0]["cluster"]
    with run_proxy(cluster["server"].removeprefix("https://")) as tcp_proxy:
        cluster |= {"server": f"https://127.0.0.1:{tcp_proxy.port}", "tls-server-name": "kubernetes"}
        lab_setup.use_kubeconfig(kubeconfig)
        with run_until_loaded(lab_setup) as run, tcp_proxy.with_fault(fault):
            assert run.wait_for_exit(120.0) == (0 if fault == "slow" else 99), run.read_output()
            assert fault == "slow" or "cannot read results" in run.read_output(), run.read_output()


@pytest.mark.parametrize("fault", ["reset", "half-open"])
def test_i5_broken_ssh_connection_ends_not_proven_dead(lab_setup: LabSetup, fault: str) -> None:
    """The load dies on the host, but the run cannot know that."""
    node = lab_setup.get_group("control_plane")["node1"]
    with run_proxy(f"{node['ansible_host']}:22") as tcp_proxy:
        node |= {"ansible_host": "127.0.0.1", "ansible_port": tcp_proxy.port}
        drilled = lab_setup.bed.stressor("drill", "--inventory", str(lab_setup.write_inventory()), "--host", "node1")
        assert drilled.returncode == 0, drilled.stdout
        with (
            run_until_loaded(lab_setup, render_cpu_phases(hold="90s", deadline="120s")) as run,
            tcp_proxy.with_fault(fault),
        ):
            run.wait_gone(NODES, 15.0)
            assert run.wait_for_exit(120.0) == 98, run.read_output()
            assert "NOT PROVEN DEAD on node1:" in run.read_output()


@pytest.mark.parametrize("jump_s", [3600, -3600])
def test_run_survives_a_wall_clock_jump(lab_setup: LabSetup, monkeypatch: pytest.MonkeyPatch, jump_s: int) -> None:
    """Only the run's clock jumps, before the second step's start and end times are set."""
    authority = lab_setup.load_kubeconfig()["clusters"][0]["cluster"]["certificate-authority-data"]
    valid_from = x509.load_pem_x509_certificate(base64.b64decode(authority)).not_valid_before_utc
    (offset := lab_setup.folder / "offset").write_text("+0")
    (library,) = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
    sleep = lab_setup.folder / "sleep.so"
    subprocess.run(("cc", "-shared", "-fPIC", "-xc", "-o", sleep, "-"), input=SLEEP.encode(), check=True)
    monkeypatch.setenv("LD_PRELOAD", f"{sleep} {library}")
    monkeypatch.setenv("FAKETIME_TIMESTAMP_FILE", str(offset))
    monkeypatch.setenv("FAKETIME_CACHE_DURATION", "1")
    monkeypatch.setenv("FAKETIME_DONT_FAKE_MONOTONIC", "1")
    with run_until_loaded(lab_setup, SHORT + "    steps: [{}, {}]\n") as run:
        offset.write_text(f"{jump_s:+}")
        faked_s = float(subprocess.check_output(("date", "+%s")))
        assert faked_s - offset.stat().st_mtime == pytest.approx(jump_s, abs=30)
        monkeypatch.undo()
        # An hour ago the certificates of a young lab were not valid yet, which stops a run.
        too_early = faked_s < valid_from.timestamp()
        assert run.wait_for_exit() == (99 if too_early else 0), run.read_output()
        assert ("certificate is not yet valid" in run.read_output()) == too_early


def test_a_quota_refuses_the_second_step(lab_setup: LabSetup) -> None:
    with run_until_loaded(lab_setup, SHORT + "    steps: [{}, {}]\n") as run:
        quota = ("create", "quota", "two", "--hard=count/jobs.batch=2")
        lab_setup.kubectl(*quota, "-n", f"stressor-{run.name}")
        assert run.wait_for_exit(150.0) == 99, run.read_output()
        assert "exceeded quota" in run.read_output()


def test_the_image_is_gone_from_one_node_before_the_second_step(lab_setup: LabSetup) -> None:
    """As after a kubelet's image garbage collection that follows preflight."""
    image, spare = lab_setup.bed.inventory.load_image, "registry.invalid/stressor/load:spare"
    images = "ctr -n k8s.io images"
    with lab_setup.undo, run_until_loaded(lab_setup, SHORT + "    steps: [{}, {}]\n") as run:
        lab_setup.change_host("node2", f"{images} tag --force {image} {spare}", f"{images} rm {spare}")
        lab_setup.change_host("node2", f"{images} rm {image}", f"{images} tag --force {spare} {image}")
        assert run.wait_for_exit(200.0) == 99, run.read_output()
        assert "pod is not starting on node2: ErrImagePull" in run.read_output(), run.read_output()


def test_i2_job_rewritten_by_admission_stops_the_run(lab_setup: LabSetup) -> None:
    with run_until_loaded(lab_setup, SHORT + "    steps: [{}, {}]\n") as run, serve_mutating_webhook(lab_setup):
        assert run.wait_for_exit() == 99, run.read_output()
        assert "rewrites the Job's activeDeadlineSeconds, restartPolicy" in run.read_output()
        assert lab_setup.kubectl("get", "jobs", "-A", "-l", "stressor.dev/step=1", "-o", "name") == ""


def test_i11_admission_removes_both_marks_from_the_pods_of_the_second_step(lab_setup: LabSetup) -> None:
    with run_until_loaded(lab_setup, SHORT + "    steps: [{}, {}]\n") as run, serve_mutating_webhook(lab_setup, "pods"):
        assert run.wait_for_exit(200.0) == 98, run.read_output()
        assert "admission removed STRESSOR_RUN" in run.read_output()
        for node in NODES:
            commands = lab_setup.bed.ssh(node, "sh", "-c", "cat /proc/[0-9]*/cmdline 2>/dev/null; :")
            assert "sleep\x00171" not in commands


@pytest.mark.parametrize("what", ["token", "certificate"])
def test_expired_credentials_stop_the_run(lab_setup: LabSetup, what: str) -> None:
    """Expires after 30 s. The API server allows a token one minute of leeway."""
    pki, kubeconfig = (
        resolve_lab_paths().get_root(list_default_hosts(3)[0]) / "etc/kubernetes/pki",
        lab_setup.load_kubeconfig(),
    )
    if what == "token":
        role = ("--clusterrole=cluster-admin", "--serviceaccount=default:default")
        lab_setup.kubectl("create", "clusterrolebinding", "expiring", *role)
        lab_setup.undo.callback(lab_setup.kubectl, "delete", "clusterrolebinding", "expiring")
        lab_setup.use_token(
            resign_token_with_expiry(lab_setup.kubectl("create", "token", "default"), time.time() - 30, pki)
        )
    else:
        certificate_path = str(write_certificate(lab_setup.folder / "own", "CN=ann,O=system:masters", 30, pki=pki))
        kubeconfig["users"][0]["user"] = {"client-certificate": certificate_path, "client-key": certificate_path}
        lab_setup.use_kubeconfig(kubeconfig)
    with lab_setup.undo, run_until_loaded(lab_setup, LONG) as run:
        try:
            assert run.wait_for_exit() == 99, run.read_output()
        finally:
            lab_setup.use_kubeconfig(lab_setup.load_kubeconfig())
        assert "401 Unauthorized" in run.read_output(), run.read_output()


def test_i6_the_name_server_is_silent(lab_setup: LabSetup) -> None:
    (resolver := lab_setup.folder / "resolv.conf").write_text("nameserver 127.0.53.53\n")
    script = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
    lab_setup.bed.wrapper = ("unshare", "--mount", "sh", "-c", script, str(resolver))
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.53.53", 53))
        with run_until_loaded(lab_setup, LONG) as run:
            assert (lab_setup.bed.stressor("abort").returncode, run.wait_for_exit()) == (0, 99), run.read_output()
        assert not select.select([server], [], [], 0)[0], server.recv(512)
        subprocess.run((*lab_setup.bed.wrapper, "timeout", "1", "getent", "hosts", "a.test"), check=False)
        assert select.select([server], [], [], 0)[0], "a DNS query would not have been noticed"


def test_read_only_state_disk_stops_the_run(lab_setup: LabSetup) -> None:
    """As ext4 does after an error. The journal ends there, and its report says so."""
    image, state = lab_setup.folder / "disk", lab_setup.folder / "state"
    subprocess.run(("mkfs.ext4", "-q", "-d", state, image, "64M"), check=True)
    subprocess.run(("mount", "-o", "loop", image, state), check=True)
    with lab_setup.undo:
        lab_setup.undo.callback(subprocess.run, ("umount", "--lazy", state), check=True)
        (phases := lab_setup.folder / "phases.yaml").write_text(LONG)
        run = lab_setup.bed.start(phases, log=lab_setup.folder / "run.log", nodes=NODES)
        lab_setup.undo.callback(run.clean_up)
        run.wait_loading()
        subprocess.run(("mount", "-o", "remount,abort", state), check=True)
        assert run.wait_for_exit() == 99, run.read_output()
        run.wait_gone(NODES, 0.0)
        assert "the journal could not be written" in run.read_output()
        assert lab_setup.bed.stressor("abort").returncode == 0
        assert json.loads(lab_setup.bed.stressor("report", "-o", "json").stdout)["verdict"] == "unknown"
        for args in (("run", str(phases)), ("history", "import")):
            result = lab_setup.bed.stressor(*args)
            print(f"\n{args[0]}: exit {result.returncode}: {result.stderr}")
            assert result.returncode != 0
            assert str(state) in result.stderr
            assert "For a bug report" not in result.stderr


def test_no_secret_is_written_or_shown(lab_setup: LabSetup, monkeypatch: pytest.MonkeyPatch) -> None:
    """Written files must also be private."""
    kubeconfig, log = lab_setup.load_kubeconfig(), lab_setup.folder / "debug.log"
    user = kubeconfig["users"][0]["user"]
    user["token"] = "planted-as-a-token"
    lab_setup.use_kubeconfig(kubeconfig)
    keys = (base64.b64decode(user["client-key-data"]).decode(), resolve_lab_paths().client_key.read_text())
    secrets = ["planted-", user["client-key-data"][200:240], *(k.splitlines()[4] for k in keys)]
    monkeypatch.setenv("OS_PASSWORD", "planted-in-the-environment")
    monkeypatch.setenv("STRESSOR_LOG_LEVEL", "debug")
    monkeypatch.setenv("STRESSOR_LOG_FILE", str(log))
    with run_until_loaded(lab_setup, render_cpu_phases(hold="60s", deadline="120s")) as run:
        outputs = [*_read_command_lines(), lab_setup.kubectl("get", "jobs,pods,leases", "-A", "-o", "json")]
        outputs.append(lab_setup.bed.stressor("abort", "--run", run.name).stdout)
        assert run.wait_for_exit() == 99
    outputs += [lab_setup.bed.stressor("report", "-o", form).stdout for form in ("text", "wide", "html")]
    state = lab_setup.folder / "state"
    files = [log, *(p for name in ("runs", "lifeline", "aborts") for p in (state / name).rglob("*"))]
    outputs += [run.read_output(), *(path.read_text() for path in files if path.is_file())]
    assert sum(run.name in text for text in outputs) > 6
    assert [n for n, secret in enumerate(secrets) if any(secret in text for text in outputs)] == []
    assert [path for path in files if stat.S_IMODE(path.stat().st_mode) & 0o077] == []


def _read_command_lines() -> Iterator[str]:
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(FileNotFoundError, ProcessLookupError):
            yield path.read_text(errors="replace")


# The rebooted node keeps running, recorded in the lab's state file.
@pytest.mark.filterwarnings("ignore:subprocess .* is still running:ResourceWarning")
def test_rebooted_node_does_not_restart_the_load(lab_setup: LabSetup) -> None:
    """The reboot loses guard, tombstone and timer. Afterwards `lab up` considers the lab broken."""
    state, node = LabState.load(resolve_lab_paths().state_file), list_default_hosts(3)[1]
    assert state is not None
    artifacts = build.build_artifacts(resolve_lab_paths(), state.record.releases.versions, print)
    with run_until_loaded(lab_setup, LONG) as run:
        ProcessHandle.from_pid(hosting.find_init_pid(state, node)).signal(signal.SIGKILL)
        assert run.wait_for_exit() == 98, run.read_output()
        assert "NOT PROVEN DEAD on node2:" in run.read_output()
        assert all(map(cgroups.remove_tree, hosting.list_host_cgroups(state, node)))
        hosting.boot_host(state, resolve_lab_paths(), node, artifacts, 2**32)
        hosting.wait_booted(resolve_lab_paths(), node)
        pods = ("get", "pods", "-n", f"stressor-{run.name}", "-o", "jsonpath={..status.phase}")
        alive = ("pgrep", "-x", "kube-apiserver")
        wait_for(lambda: lab_setup.bed.ssh(node.name, *alive) or None, 90.0, run.read_output)
        wait_for(lambda: "Running" not in lab_setup.kubectl(*pods) or None, 90.0, run.read_output)
        aborted = lab_setup.bed.stressor("abort", "--run", run.name)
        assert (aborted.returncode, "nothing to stop" in aborted.stdout) == (0, True), aborted.stdout


def test_suggested_commands_release_a_dead_runs_lock(
    bed: LabHarness, launch: Callable[..., RunProcess], tmp_path: Path
) -> None:
    """The guards still watch for late pods, and the Lease has most of a minute left."""
    first = launch("cpu")
    first.wait_loading()
    first.signal(signal.SIGKILL)
    assert bed.stressor("unlock", first.name).returncode == 5
    refused = bed.stressor("run", str(tmp_path / "cpu-0.yaml"))
    assert refused.returncode == 5
    assert f"stressor abort --run {first.name}" in refused.stderr
    assert f"cleanup --run {first.name}" in bed.stressor("abort", "--run", first.name).stdout
    assert bed.stressor("cleanup", "--run", first.name).returncode == 0
    assert launch("cpu", hold="4s").wait_for_exit() == 0
