"""`stressor unlock` releases a lock only if every host confirms that the run is over."""

import json
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline, RunEntry
from stressor.base.common.checks import HostReading, ScriptFacts, ScriptOutput, parse_reading
from stressor.base.errors import ExitCode, KubeError
from stressor.base.model.hosts import Host, Transport
from stressor.load.run.unlock.render import format_unlock_json
from stressor.load.run.unlock.service import CLOCK_SKEW_S, UnlockResult, check_hosts, release_lease
from stressor.safety.guard.leftovers import NAME, HostHold, build_command, evaluate_reading, get_host_hold
from tests.safety.guard.trees import new_run_id
from tests.support.child_process import run_isolated
from tests.support.fake_kube import ApiFault, FakeKube
from tests.support.sshd import running_sshd

STAT = "S 1 " + "0 " * 17 + "77"


def build_reading(**facts: tuple[str, ...]) -> HostReading:
    return HostReading("n1", ScriptFacts(facts), 0.0, 0.0)


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"folder": ("none",)}, HostHold.FREE),
        ({"folder": ("read",)}, HostHold.FREE),
        ({}, None),
        ({"folder": ("read",), "run": ("r1",), "tombstone": ("r1",)}, HostHold.UNPROVEN),
        ({"folder": ("read",), "run": ("r1",), "tombstone": ("r1",), "unproven": ("r1",)}, HostHold.UNPROVEN),
        ({"folder": ("read",), "run": ("r1",), "tombstone": ("r1",), "proven": ("r1",)}, HostHold.FREE),
        (
            {
                "folder": ("read",),
                "run": ("r1",),
                "tombstone": ("r1",),
                "proven": ("r1",),
                "guard": (f"r1 9 77 {STAT}",),
            },
            HostHold.HELD,
        ),
        ({"folder": ("read",), "run": ("r1",), "proven": ("r1",)}, HostHold.UNPROVEN),
        ({"folder": ("read",), "run": ("r1",)}, HostHold.UNPROVEN),
        ({"folder": ("read",), "run": ("r1",), "guard": (f"r1 9 77 {STAT}",)}, HostHold.HELD),
        ({"folder": ("read",), "run": ("r2",), "guard": (f"r2 9 77 {STAT}",)}, HostHold.FREE),
    ],
)
def test_host_facts_determine_lock_status(facts: dict[str, tuple[str, ...]], expected: HostHold | None) -> None:
    assert get_host_hold(build_reading(**facts), "r1") is expected


@pytest.mark.parametrize(
    ("host_locks", "code", "text"),
    [
        ({"n1": HostHold.FREE, "n2": HostHold.HELD}, ExitCode.LOCK_HELD, "its guard is running on n2"),
        ({"n1": HostHold.UNPROVEN, "n2": None}, ExitCode.UNVERIFIED_HOSTS, "not proven dead on n1"),
        ({"n1": HostHold.FREE, "n2": None}, ExitCode.UNVERIFIED_HOSTS, "no answer from n2"),
        ({}, ExitCode.UNVERIFIED_HOSTS, "no hosts are known"),
    ],
)
def test_lock_stays_unless_every_host_is_free(
    host_locks: dict[str, HostHold | None], code: ExitCode, text: str
) -> None:
    outcome = check_hosts("r1", host_locks)
    assert outcome is not None
    assert outcome.code is code
    assert text in outcome.text
    assert outcome.next_command == "stressor abort --run r1"


def acquire_lock(kube: FakeKube, run: str = "r1") -> None:
    kube.acquire_lease(holder="ann@desk:7", run=run, abort_command="stressor abort", expires_s=60, deadline_s=1.0)


def test_lease_decides_when_hosts_are_free() -> None:
    assert check_hosts("r1", {"n1": HostHold.FREE}) is None
    kube = FakeKube()
    now_s = kube.api.unix_s
    assert release_lease("r1", kube, now_s).text == "free: the cluster is not locked"
    acquire_lock(kube)
    other = release_lease("r2", kube, now_s)
    assert (other.code, other.next_command) == (ExitCode.LOCK_HELD, "stressor abort")
    assert "run r1 of ann@desk:7 has held the lock since 2027-01-15T08:00:00Z;" in other.text
    assert kube.read_lease(deadline_s=1.0) is not None
    assert release_lease("r1", kube, now_s).code is ExitCode.PASS
    assert kube.read_lease(deadline_s=1.0) is None


def test_expired_lease_of_another_run_is_free_and_untouched() -> None:
    kube = FakeKube()
    acquire_lock(kube)
    expired_s = kube.api.unix_s + 60
    assert release_lease("r2", kube, expired_s + CLOCK_SKEW_S).code is ExitCode.LOCK_HELD
    later = release_lease("r2", kube, expired_s + CLOCK_SKEW_S + 1)
    assert (later.code, later.next_command) == (ExitCode.PASS, "stressor preflight")
    assert "expired at 2027-01-15T08:01:00Z" in later.text
    assert kube.read_lease(deadline_s=1.0) is not None


def test_i5_lease_that_survives_deletion_stays_locked() -> None:
    """A live holder renews between the read and the delete, so the API refuses the delete."""
    kube = FakeKube()
    acquire_lock(kube)
    kube.api.inject_fault(ApiFault("DELETE", "/leases/", status=409))
    outcome = release_lease("r1", kube, kube.api.unix_s)
    assert outcome.code is ExitCode.LOCK_HELD
    assert "still active" in outcome.text
    assert kube.read_lease(deadline_s=1.0) is not None


def test_i4_unreachable_api_is_unknown() -> None:
    outcome = release_lease("r1", KubeError("connection refused"), 1_800_000_000.0)
    assert outcome.code is ExitCode.UNVERIFIED_HOSTS
    assert "expires at 2027-01-15T08:01:00Z" in outcome.text
    assert "connection refused" in outcome.text


@pytest.mark.parametrize(
    ("code", "verdict"), [(ExitCode.PASS, "pass"), (ExitCode.LOCK_HELD, "fail"), (ExitCode.UNVERIFIED_HOSTS, "unknown")]
)
def test_json_verdict_distinguishes_fail_from_unknown(code: ExitCode, verdict: str) -> None:
    document = json.loads(format_unlock_json("r1", {"n1": None}, UnlockResult(code, "why", "next")))
    assert (document["verdict"], document["exit_code"]) == (verdict, int(code))
    assert (document["hosts"], document["lease"]) == ({"n1": "unknown"}, None)


ENTRY = RunEntry("r1", 1.0, 2.0, "/j", "ns", "/none/kubeconfig", ("loop", "gone"))


def test_i5_host_without_a_route_is_not_free(tmp_path: Path) -> None:
    """Runs the whole command. One host is missing from the lifeline file, and the other has no route."""
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (Host("loop", ()),), runs=(ENTRY,)))
    done = run_isolated(sys.executable, "-m", "stressor", "unlock", "r1", "-o", "json", state=tmp_path)
    assert done.returncode == 4, done.stderr
    document = json.loads(done.stdout)
    assert document["hosts"] == {"loop": "unknown", "gone": "unknown"}
    assert document["next_command"] == "stressor abort --run r1"


@pytest.mark.ssh
def test_dead_api_reports_host_status_and_lease_expiry(tmp_path: Path) -> None:
    name = new_run_id()
    entry = replace(ENTRY, run=name, hosts=("loop",))
    with running_sshd(tmp_path / "sshd") as sshd:
        hosts = (sshd.host(Transport.PARAMIKO),)
        lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, hosts, runs=(entry,)))
        done = run_isolated(sys.executable, "-m", "stressor", "unlock", name, state=tmp_path)
    assert done.returncode == 4, done.stderr
    output = " ".join(done.stdout.split())
    assert output.startswith("loop free ")
    assert f"LOCKED {name}: the hosts are free, but the Lease could not be checked; it expires at" in output
    assert output.endswith(f"NEXT stressor unlock {name}")


@pytest.mark.parametrize("shell", ["dash", "bash"])
def test_host_script_reports_lock_status_of_each_run(tmp_path: Path, shell: str) -> None:
    """Runs the real script on a temporary directory."""
    if shutil.which(shell) is None:
        pytest.skip(f"{shell} is not installed")
    for name, files in {
        "a": {"tombstone": "x", "proof": "STOPPED"},
        "b": {"tombstone": "x", "proof": "SURVIVORS"},
        "c": {"tombstone": "x", "proof": ""},
        "d": {"tombstone": "x"},
    }.items():
        (tmp_path / name).mkdir()
        for file, text in files.items():
            (tmp_path / name / file).write_text(f"{text}\n")
    _, flag, script, *args = build_command(Host("n1", ()))
    script = script.replace("/run/stressor", str(tmp_path))
    done = subprocess.run([shell, flag, script, *args], capture_output=True, text=True, timeout=20, check=True)
    facts = parse_reading(NAME, ScriptOutput("n1", done.stdout, 0.0, 0.0))
    assert isinstance(facts, HostReading)
    assert {item: get_host_hold(facts, item) for item in ("a", "b", "c", "d", "e")} == {
        "a": HostHold.FREE,
        "b": HostHold.UNPROVEN,
        "c": HostHold.UNPROVEN,
        "d": HostHold.UNPROVEN,
        "e": HostHold.FREE,
    }
    assert [item.text for item in evaluate_reading(facts)] == [
        "run b was killed without proof: load may still be running",
        "run c was killed without proof: load may still be running",
        "run d was killed without proof: load may still be running",
    ]
