"""The parsers on recorded output of fio 3.39, stress-ng 0.19.02 and iperf3 3.18, with the recorded exit codes."""

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base import cpu_stress, fio, memory_stress
from stressor.measure.workloads.network import spec as network
from tests.support.paths import FIXTURE_DIR

FOLDERS = {cpu_stress: "stress_ng", memory_stress: "stress_ng", fio: "fio", network: "iperf3"}


def parse(parser, name, exit_code, requested_s):
    text = (FIXTURE_DIR / FOLDERS[parser] / "debian13" / f"{name}.txt").read_text()
    return parser.parse_result(text, exit_code, requested_s, "node")


@pytest.mark.parametrize(
    ("parser", "name", "requested_s", "metric", "value"),
    [
        (cpu_stress, "cpu", 2, "cpu_bogo_ops_count", 2847),
        (memory_stress, "vm", 2, "written_bytes", 64 * 2**20),
        (fio, "fsync", 2, "fdatasync_count", 17607),
        (fio, "randread", 2, "read_count", 63559),
        (network, "tcp4_client", 3, "threads_count", 4),
        (network, "tcp4_server", 3, "received_bps", 50.876e9),
        (network, "udp_client", 2, "sent_bps", 511928),
        (network, "udp_server", 2, "packets_per_s", 999.8),
    ],
)
def test_a_complete_run_passes(parser, name, requested_s, metric, value):
    result = parse(parser, name, 0, requested_s)
    assert (result.verdict, result.problems) == (Verdict.PASS, ())
    assert result.metrics[metric] == pytest.approx(value, rel=1e-4)


@pytest.mark.parametrize(
    ("parser", "name", "exit_code", "requested_s", "verdict", "problem"),
    [
        (cpu_stress, "cpu-sigterm", 0, 10, Verdict.UNKNOWN, "ended early"),
        (cpu_stress, "bad-option", 1, 2, Verdict.UNKNOWN, "rejected its options"),
        (memory_stress, "vm-sigterm", 0, 10, Verdict.UNKNOWN, "ended early"),
        (memory_stress, "vm-killed", 0, 4, Verdict.UNKNOWN, "OOM-killed (1x)"),
        (fio, "sigterm", 128, 10, Verdict.UNKNOWN, "ended early"),
        (fio, "enospc", 1, 3, Verdict.FAIL, "the storage is full"),
        (network, "sigterm_client", 1, 10, Verdict.UNKNOWN, "ended early"),
        (network, "sigterm_server", 0, 10, Verdict.UNKNOWN, "the client has terminated"),
        (network, "refused", 1, 2, Verdict.UNKNOWN, "Connection refused"),
    ],
)
def test_a_terminated_or_failed_run_does_not_pass(parser, name, exit_code, requested_s, verdict, problem):
    result = parse(parser, name, exit_code, requested_s)
    assert result.verdict is verdict
    assert problem in "\n".join(result.problems)


def test_the_uptime_that_an_interrupted_iperf3_server_reports_is_no_duration():
    assert not {"ran_s", "received_bps"} & parse(network, "sigterm_server", 0, 10).metrics.keys()
