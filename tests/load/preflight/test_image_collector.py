"""The `images` check with the answers of the container runtimes."""

from dataclasses import replace

import pytest

from stressor.access.kube.model import NodeImages
from stressor.base.common.checks import CheckLevel
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.preflight.checks.image_tools import check_tool_versions
from stressor.load.preflight.checks.images import check_images

IMAGE = "localhost/stressor-load:1"
DEBIAN_12 = {"fio": "fio-3.33", "stress-ng": "stress-ng, version 0.15.06 (gcc 12.2.0)", "iperf3": "iperf 3.12 (cJSON)"}
DEBIAN_13 = {"fio": "fio-3.39", "stress-ng": "stress-ng, version 0.19.02 (gcc 14.2.0)", "iperf3": "iperf 3.18 (cJSON)"}


@pytest.mark.parametrize(
    ("in_runtime", "listed", "code"),
    [({"n": True}, 3, ""), ({"n": False}, 50, "image-missing"), ({}, 50, "image-presence-unknown")],
)
def test_the_runtime_outranks_the_node_status(in_runtime, listed, code):
    (finding,) = check_images(IMAGE, "Never", {"n": NodeImages("n", (), listed)}, in_runtime)
    assert finding.code == code


@pytest.mark.parametrize(
    ("lines", "kind", "params", "level", "code"),
    [
        (DEBIAN_12, "cpu", {}, CheckLevel.PASS, ""),
        (DEBIAN_12, "network", {"streams": 8}, CheckLevel.WARN, "image-iperf3-single-thread"),
        (DEBIAN_13, "network", {"streams": 8}, CheckLevel.PASS, ""),
        ({**DEBIAN_13, "fio": ""}, "cpu", {}, CheckLevel.PASS, ""),
        ({**DEBIAN_13, "fio": ""}, "disk", {}, CheckLevel.FAIL, "image-tool-missing"),
        ({**DEBIAN_13, "fio": ""}, "soak_disk", {}, CheckLevel.FAIL, "image-tool-missing"),
        ({**DEBIAN_13, "stress-ng": ""}, "soak_disk", {}, CheckLevel.FAIL, "image-tool-missing"),
        ({**DEBIAN_13, "fio": "fio-3.9"}, "disk", {}, CheckLevel.WARN, "image-tool-old"),
    ],
)
def test_tools_are_checked_against_the_plan(lines, kind, params, level, code):
    (finding,) = check_tool_versions(lines, make_plan(replace(make_step(kind=kind), params=params)))
    assert (finding.level, finding.code) == (level, code)
