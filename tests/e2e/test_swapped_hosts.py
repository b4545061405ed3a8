"""An inventory in which two names lead to each other's machines starts no load."""

import json
from dataclasses import replace

import pytest

from tests.e2e.misconfigurations import LabSetup

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


def test_i1_swapped_hosts_are_refused(lab, tmp_path):
    healthy = lab.stressor("preflight", "--only", "boot-id")
    assert healthy.returncode == 0, healthy.stdout

    # A separate state directory keeps the swapped routes out of the lab's lifeline file.
    bed = replace(lab, state=tmp_path / "state")
    setup = LabSetup.from_bed(lab, tmp_path)
    hosts = setup.get_group("control_plane")
    for key in ("ansible_host", "stressor_host_key"):
        hosts["node1"][key], hosts["node2"][key] = hosts["node2"][key], hosts["node1"][key]
    inventory = ("--inventory", str(setup.write_inventory()))

    checked = bed.stressor("preflight", "--only", "boot-id", "-o", "json", *inventory)
    findings = json.loads(checked.stdout)["findings"]
    failures = {finding["host"]: finding["code"] for finding in findings if finding["level"] == "fail"}
    assert failures == {"node1": "host-is-another-node", "node2": "host-is-another-node"}

    run = bed.stressor("run", "cpu", *inventory)
    assert run.returncode == 3, run.stderr
    assert "leads to node" in " ".join(run.stderr.split())
    assert not list((tmp_path / "state").glob("runs/*"))
