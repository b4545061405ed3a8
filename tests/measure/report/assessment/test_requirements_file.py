"""The requirements file."""

import re

import pytest

from stressor.base import shipped
from stressor.base.errors import ConfigError
from stressor.measure.report.model import PodRequirement, Requirements
from stressor.measure.report.requirements_file import load_requirements

EXAMPLE = shipped.get_data_dir("phases") / "requirements/example.yaml"


def load(tmp_path, text):
    path = tmp_path / "needs.yaml"
    path.write_text(text)
    return load_requirements(path)


def test_example_has_every_key(tmp_path):
    pods = (PodRequirement(6, 250, 256 * 2**20, True),)
    assert load_requirements(EXAMPLE) == Requirements(pods, 100, 0.5, None, 1, cpu_in_use="50%", memory_in_use="50%")
    uncommented = re.sub(r"(?m)^# (\w+: )", r"\1", EXAMPLE.read_text())
    accept = {"reserved-unsafe": "the nodes are replaced next month"}
    expected = Requirements(pods, 100, 0.5, 40, 1, 100, ("shop",), True, accept, "50%", "50%")
    assert load(tmp_path, uncommented) == expected


@pytest.mark.parametrize(
    "entry",
    [
        *("{completed: x}", "{load-stopped: x}", "{load-not-proven-dead: x}", "{run-incomplete: x}"),
        *("{pods: x}", "{node-not-redy: x}", "{5: x}", "{quorum: }", "{quorum: ' '}", "{quorum: true}", "[quorum]"),
    ],
)
def test_accept_refuses_stops_unknown_codes_and_missing_reasons(tmp_path, entry):
    assert load(tmp_path, "accept: {quorum: one rack}").accept == {"quorum": "one rack"}
    with pytest.raises(ConfigError, match="accept"):
        load(tmp_path, f"accept: {entry}")


@pytest.mark.parametrize(
    ("requests", "millicores", "memory_bytes"),
    [
        ("cpu: 2", 2000, 0),
        ("cpu: 0.1, memory: 1GiB", 100, 2**30),
        ("cpu: '1.1', memory: 500M", 1100, 500_000_000),
        ("cpu: 96000m, memory: .5Gi", 96_000, 2**29),
        ("cpu: .5, memory: 1e9", 500, 10**9),
    ],
)
def test_requests_are_read_as_kubernetes_reads_them(tmp_path, requests, millicores, memory_bytes):
    assert load(tmp_path, f"pods: [{{count: 3, {requests}}}]").pods == (PodRequirement(3, millicores, memory_bytes),)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("# nothing", ":1: the file is empty"),
        ("- 1", ":1: expected a mapping with the keys pods, "),
        ("disk_iops: 1\nburst_pod: 5", ":2: unknown key `burst_pod` (did you mean `burst_pods`?)"),
        ("burst_pods: 5\nburst_pods: 6", ":2: duplicate key"),
        ("burst_pods:", "has no value"),
        ("burst_pods: 1.5", "not a whole number"),
        ("burst_pods: true", "not a number"),
        ("api_requests_per_s: 0", "above 0 and up to 1000000"),
        ("api_requests_per_s: .nan", "not a finite number"),
        ("network_gbit_per_s: 10Gbit", "not a number without a unit"),
        ("health_checks: shop", "must be a list of 1 to 20"),
        ("health_checks: [1]", "must be text"),
        ("pods: {count: 6, cpu: 250m}", "must be a list"),
        ("pods: [60]", "expected a mapping with the keys count, cpu"),
        ("pods:\n  - count: 6", ":2: pods need `count` and `cpu`"),
        ("pods:\n  - count: 6\n    cpu: 250", ":3: `cpu`: `250` is more than 64 cores"),
        ("pods: [{count: 6, cpu: 0}]", "not a CPU request"),
        ("pods: [{count: 6, cpu: 1, memory: 256m}]", "not a memory request"),
        ("pods: [{count: 6, cpu: 1, memory: 256}]", "not a memory request"),
        ("pods: [{count: 6, cpu: 1, with_one_worker_lost: 2}]", "must be true or false"),
    ],
)
def test_bad_entry_gets_a_clear_error(tmp_path, text, message):
    with pytest.raises(ConfigError, match=re.escape(message)):
        load(tmp_path, text)


def test_every_bad_entry_is_reported(tmp_path):
    with pytest.raises(ConfigError) as error:
        load(tmp_path, "burst_pods: -1\npods: [{count: x, cpu: y}]")
    assert len(error.value.problems) == 3


@pytest.mark.parametrize("number", ["1e3", '"1000"', "1.0e+3", "'1e3'"])
def test_number_means_the_same_in_every_spelling(tmp_path, number):
    requirements = load(tmp_path, f"api_requests_per_s: {number}\nburst_pods: {number}")
    assert requirements == Requirements(api_requests_per_s=1000, burst_pods=1000)


def test_url_as_a_health_check_is_refused_without_its_token(tmp_path):
    with pytest.raises(ConfigError, match=":1: `health_checks`: entry 2") as error:
        load(tmp_path, "health_checks: [shop, 'https://shop.example/healthz?token=SECRET']")
    assert "SECRET" not in str(error.value)
