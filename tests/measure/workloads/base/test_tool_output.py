"""Errors, impossible values, older formats and overruns, edited into recorded tool output."""

import json

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base import cpu_stress, fio, memory_stress
from stressor.measure.workloads.network import spec as network_spec
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR
IO_ERROR = "fio: io_u error on file /d/t.0.0: Input/output error: write offset=4096, buflen=2300"


def read_fixture(name):
    return (FIXTURES / f"{name}.txt").read_text()


def edit_iperf3(name, side, **values):
    document = json.loads(read_fixture(f"iperf3/{name}"))
    document["end"][side].update(values)
    return json.dumps(document)


def test_fio_io_error_is_explained_and_quoted():
    output = read_fixture("fio/enospc").replace('"error" : 28', '"error" : 5')
    result = fio.parse_result(f"{IO_ERROR}\n{output}", 1, 2.0, "n1")
    assert result.verdict is Verdict.FAIL
    assert result.problems[1].startswith("the storage returned I/O errors")
    assert result.problems[2] == IO_ERROR


def test_fio_error_line_is_kept_when_the_json_is_missing():
    result = fio.parse_result(f"{IO_ERROR}\n", 137, 2.0, "n1")
    assert (result.verdict, result.problems[-1]) == (Verdict.UNKNOWN, IO_ERROR)


@pytest.mark.parametrize("count", [4294967294, 2**64 - 4, -4])
def test_impossible_retransmits_are_unknown(count):
    result = network_spec.parse_result(edit_iperf3("tcp_client", "sum_sent", retransmits=count), 0, 3.0, "n1")
    assert result.verdict is Verdict.PASS
    assert "retransmits_count" not in result.metrics
    assert result.metrics["sent_bps"] > 0
    assert result.problems == ("retransmits_count is unknown: iperf3 reported an impossible value",)


@pytest.mark.parametrize("lost", [-4, 4294967294])
def test_impossible_datagram_loss_is_unknown(lost):
    output = edit_iperf3("udp_server", "sum_received", lost_packets=lost)
    metrics = network_spec.parse_result(output, 0, 2.0, "n1").metrics
    assert "received_bps" in metrics
    assert not {"lost_ratio", "packets_per_s"} & metrics.keys()


@pytest.mark.parametrize(("workload", "name"), [(cpu_stress, "normal"), (memory_stress, "vm-normal")])
def test_older_stress_ng_prints_its_table_after_info(workload, name):
    output = read_fixture(f"stress_ng/{name}")
    current = workload.parse_result(output, 0, 1.0, "n1")
    assert current.verdict is Verdict.PASS
    assert workload.parse_result(output.replace("metrc: ", "info:  "), 0, 1.0, "n1") == current


@pytest.mark.parametrize(
    ("workload", "name", "duration"),
    [
        (cpu_stress, "stress_ng/normal", "wall_s"),
        (memory_stress, "stress_ng/vm-normal", "wall_s"),
        (fio, "fio/normal", "runtime_s"),
        (network_spec, "iperf3/tcp_client", "ran_s"),
    ],
)
def test_an_overrun_is_noted_and_still_passes(workload, name, duration, monkeypatch):
    monkeypatch.setattr("stressor.measure.workloads.base.tool_output.OVERRUN_SLACK_S", 0.5)
    output = read_fixture(name)
    ran_s = workload.parse_result(output, 0, 1.0, "n1").metrics[duration]
    on_time, late = (workload.parse_result(output, 0, ran_s - extra_s, "n1") for extra_s in (0.4, 0.9))
    assert late.verdict is Verdict.PASS
    assert late.problems[:-1] == on_time.problems
    assert late.problems[-1].startswith(f"ran {ran_s:.1f} s, 0.9 s longer than")
