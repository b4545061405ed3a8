"""Preflight's timed proof."""

import pytest

from stressor.base.common.checks import CheckLevel, ScriptOutput
from stressor.lab.crowd import CrowdSize
from stressor.load.preflight.checks import scan
from tests.support.crowded_host import start_crowded_host

SIZE = "stressor-facts host-size\nprocesses=5000\nmounts=2000\nend host-size\nstressor-facts scan\n"
END = "end scan\n"


def format_proof(state, took_ms):
    return f"! proof 0 state={state} stopped=0 scans=2 took_ms={took_ms} uptime_s=9.00 detail=grep\n"


def evaluate(stdout):
    return scan.evaluate_output(ScriptOutput("n1", stdout, 0.0, 0.0), waited_s=20.0)


@pytest.mark.parametrize(
    ("output", "code", "time"),
    [
        (format_proof("CLEAN", 15000) + END, "", "15.0 s"),
        (format_proof("UNVERIFIED", 300) + format_proof("CLEAN", 900) + END, "", "0.9 s"),
        (format_proof("CLEAN", 15100) + END, "scan-too-slow", "15.1 s"),
        (format_proof("UNVERIFIED", 300) + END, "scan-unverified", "20.0 s"),
        (format_proof("CLEAN", 300), "scan-unknown", "20.0 s"),
        ("! scanning\n" + END, "scan-unknown", "20.0 s"),
    ],
)
def test_i1_only_a_complete_clean_proof_with_a_margin_passes(output, code, time):
    finding = evaluate(SIZE + output)
    assert (finding.level, finding.code) == (CheckLevel.FAIL if code else CheckLevel.PASS, code)
    assert f"{time} (limit 15 s) with 5000 processes and 2000 mounts" in finding.text


ANOTHER_RUN = """\
mkdir -p /run/stressor/next
echo other >/run/stressor/next/follows
STRESSOR_RUN=other unshare --mount sleep 77 >/dev/null 2>&1 &
"""


@pytest.mark.slow
def test_real_proof_passes_spares_other_runs_and_leaves_no_files(tmp_path):
    with start_crowded_host(tmp_path, CrowdSize(processes=30, mounts=10)) as host:
        host.run(("sh", "-c", ANOTHER_RUN))
        files = host.run(("find", "/run", "-xdev"))
        finding = evaluate(host.run(scan.build_command("a1")))
        assert finding.level is CheckLevel.PASS, finding.text
        assert "uncounted" not in finding.text
        assert host.run(("find", "/run", "-xdev")) == files
        assert host.run(("pgrep", "-cxf", "sleep 77")) == "1\n"


@pytest.mark.slow
def test_real_host_that_cannot_store_a_proof_is_refused(tmp_path):
    with start_crowded_host(tmp_path, CrowdSize(processes=0, mounts=0)) as host:
        host.run(("mount", "-t", "tmpfs", "-o", "ro", "run", "/run"))
        assert evaluate(host.run(scan.build_command("a1"))).code == "scan-unverified"
