"""A quantity means the same in every spelling, wherever a phase takes one."""

import pytest

from stressor.base.errors import ConfigError
from stressor.load.plan.overrides import parse_overrides
from stressor.load.plan.phase_file import load_suite
from stressor.measure.workloads.base.paced_pods import size_idle_pod


def load(tmp_path, keys, *overrides, top=""):
    path = tmp_path / "suite.yaml"
    path.write_text(f"suite: a\n{top}\nphases:\n- {{name: p, hold: 2m, deadline: 20m, {keys}}}\n")
    return load_suite(path, inventory=None, overrides=parse_overrides(None, overrides))


@pytest.mark.parametrize("size", ["512Mi", "512MiB", ".5Gi", "536870912", '"536870912"', "5.36870912e8"])
def test_size_in_an_override(tmp_path, size):
    suite = load(tmp_path, "kind: density, placement: {role: worker}", f"p.params.memory_request={size}")
    assert size_idle_pod(suite.phases[0].params).memory_request_bytes == 2**29


@pytest.mark.parametrize("number", ["1e1", '"10"', "1.0e+1"])
@pytest.mark.parametrize(
    "keys",
    [
        "kind: cpu, placement: {role: worker, max_count: N}, params: {workers: N}",
        "kind: cpu, placement: {role: worker}, steps: [{workers: 1}, {workers: N}]",
        "kind: density, placement: {role: worker}, params: {pods: N, startup_limit_s: N}",
        "kind: api, placement: {role: control_plane}, ramp: {from: N, to: 100}",
        "kind: cpu, placement: {role: worker}, gates: [{signal: etcd_leader_changes_count, above: N}]",
    ],
)
def test_number_in_a_file(tmp_path, keys, number):
    expected = load(tmp_path, keys.replace("N", "10"), top="probe: {requests_per_s: 10}")
    suite = load(tmp_path, keys.replace("N", number), top=f"probe: {{requests_per_s: {number}}}")
    assert suite == expected


def test_number_in_an_override_keeps_its_limits(tmp_path):
    keys = "kind: cpu, placement: {role: worker}"
    assert load(tmp_path, keys, "p.params.workers=1e3").phases[0].params["workers"] == 1000
    for number in ("1e4", "15e-1"):
        with pytest.raises(ConfigError, match="workers"):
            load(tmp_path, keys, f"p.params.workers={number}")


def test_name_of_digits_stays_text(tmp_path):
    suite = load(tmp_path, "kind: disk, placement: {role: worker}, params: {storage_class: '1000', jobs: '2'}")
    assert suite.phases[0].params == {"storage_class": "1000", "jobs": 2}
