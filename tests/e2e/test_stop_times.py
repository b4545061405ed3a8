"""How long the lab takes to stop load, to print a verdict and to regain its quorum: the `stop-times` experiment."""

import re
import subprocess
import sys
import time

import pytest

from tests.e2e.quorum_loss import freeze_all_members, measure_recovery, recover_with_stressor

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(1200)]
PAIRS, REPEATS = 7, 3


def time_plain_ssh(bed, known_hosts):
    """Log in to every host at once, and scan its processes as pkill would."""
    routes = [host.routes[0] for host in bed.inventory.hosts]
    known_hosts.write_text("".join(f"{route.address} {route.host_key}\n" for route in routes))
    options = ("-F", "none", "-oBatchMode=yes", "-oStrictHostKeyChecking=yes", f"-oUserKnownHostsFile={known_hosts}")
    started_s = time.monotonic()
    logins = [
        subprocess.Popen(("ssh", *options, "-i", route.key_path, f"{route.user}@{route.address}", "pgrep -x stress-ng"))
        for route in routes
    ]
    assert {login.wait(30) for login in logins} == {1}
    return round(time.monotonic() - started_s, 3)


def time_abort(bed, run):
    """Return the time until every host is verified. The command then still waits for the API to suspend the Jobs."""
    argv, times_s, started_s = (sys.executable, "-m", "stressor", "abort", "--run", run), {}, time.monotonic()
    with subprocess.Popen(argv, env=bed.make_env(), stdout=subprocess.PIPE, text=True) as abort:
        for line in abort.stdout:
            for host in bed.inventory.hosts:
                if {host.name, "CLEAN"} <= set(line.split()):
                    times_s.setdefault(host.name, time.monotonic() - started_s)
    assert (abort.returncode, len(times_s)) == (0, len(bed.inventory.hosts))
    return round(max(times_s.values()), 3)


def measure_verdict_delays(run):
    """Return the seconds from the last proof to the result line, and to the end of the cleanup."""
    assert run.wait_for_exit() == 0, run.read_output()
    times_s = {label: float(at_s) for at_s, label in re.findall(r"([\d.]+)s  (proof|RESULT|api) ", run.read_output())}
    return [round(times_s[label] - times_s["proof"], 2) for label in ("RESULT", "api")]


def test_evidence_stop_times(bed, launch, tmp_path, record):
    delays_s = [measure_verdict_delays(run := launch("cpu", "-v", hold="5s", deadline="60s")) for _ in range(REPEATS)]
    pairs_s = [[time_abort(bed, run.name), time_plain_ssh(bed, tmp_path / "known_hosts")] for _ in range(PAIRS)]
    recoveries = [measure_recovery(bed, freeze_all_members, recover_with_stressor, str(n)) for n in range(REPEATS)]
    record({"verdict_s": delays_s, "abort_and_ssh_s": pairs_s, "quorum_s": [item.quorum_s for item in recoveries]})
    assert all(item.quorum_s is not None for item in recoveries)
    bed.wait_until_ready()
