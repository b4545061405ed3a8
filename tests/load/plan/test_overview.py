"""The short form of a plan fits a screen and keeps the facts that matter for safety."""

import re
import time
from dataclasses import replace

import pytest
from click.testing import CliRunner

from stressor.access.inventory.loader import open_inventory
from stressor.access.state.lifeline import DrillEntry, compute_access_digest, record_drills
from stressor.base.common.text import WIDTH
from stressor.load.plan.cli import plan
from stressor.load.plan.overview import format_span, render_phase_table
from stressor.safety.cluster.lifeline_update import publish_lifeline
from tests.load.plan.test_render import CPU, make_preview

CONTROL_PLANE = "etcd_metrics_url: 'http://127.0.0.1:2381/metrics', etcd_data_dir: /var/lib/etcd"
INVENTORY = f"""\
all:
  vars: {{stressor_cluster: c, stressor_load_image: r.test/i, stressor_bystanders_none: a test, ansible_user: root}}
control_plane:
  hosts:
    cp1: {{ansible_host: 192.0.2.1, apiserver_url: 'https://192.0.2.1:6443', {CONTROL_PLANE}}}
    cp2: {{ansible_host: 192.0.2.2, apiserver_url: 'https://192.0.2.2:6443', {CONTROL_PLANE}}}
    cp3: {{ansible_host: 192.0.2.3, apiserver_url: 'https://192.0.2.3:6443', {CONTROL_PLANE}}}
workers:
  vars: {{scratch_dir: /var/lib/stressor-scratch}}
  hosts: {{w1: {{ansible_host: 192.0.2.4}}, w2: {{ansible_host: 192.0.2.5}}}}
"""


@pytest.fixture
def run_plan(tmp_path, monkeypatch):
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_INVENTORY", "inventory.yaml")
    return lambda *args: CliRunner().invoke(plan, args, catch_exceptions=False).stdout.splitlines()


def test_short_plan_has_a_row_per_phase_and_ends_in_a_total(run_plan):
    lines = run_plan("cpu")
    assert any(re.fullmatch(r"cpu-ramp  cpu   up to \d+  \dm\d\ds  cp1", line) for line in lines)
    assert "CAUTION   load runs on the control plane: cp1" in lines
    assert "SEARCH    cpu-ramp: from 39% to a ceiling of 100% of usable CPU" in lines
    assert re.match(r"TOTAL     1 phase, up to (\d+) steps, \1 Jobs; about \dm\d\ds, at most ", lines[-2])
    assert len(lines) <= 24 < len(run_plan("cpu", "--verbose"))


def test_the_longest_suite_fits_a_screen_and_keeps_its_risks(run_plan):
    lines = run_plan("staging-full")
    assert (max(map(len, lines)) <= WIDTH, len(lines) <= 60) == (True, True)
    output = " ".join(lines)
    for fact in ("namespace is privileged", "load writes to etcd", "shares storage with etcd"):
        assert fact in output


def test_next_is_run_only_after_a_drill(run_plan, tmp_path):
    assert run_plan("cpu", "--max-duration", "2h")[-1] == "NEXT      stressor preflight --prepare cpu"
    hosts = open_inventory(tmp_path / "inventory.yaml").hosts
    publish_lifeline(tmp_path, "c", hosts, time.time())
    methods = ("cold", "guard", "script")
    record_drills(
        tmp_path, "c", [DrillEntry(h.name, time.time(), methods, compute_access_digest(h)) for h in hosts], {}
    )
    assert run_plan("cpu", "--max-duration", "2h")[-1] == "NEXT      stressor run cpu --max-duration 2h"


@pytest.mark.parametrize(
    ("phase", "nodes", "ending"),
    [("p", tuple(f"worker-{n}" for n in range(200)), " more"), ("p" * 63, ("n" * 90,), "1 node")],
)
def test_table_counts_the_nodes_that_do_not_fit(phase, nodes, ending):
    planned = make_preview(CPU).plan
    lines = list(render_phase_table(replace(planned, steps=(replace(planned.steps[0], phase=phase, nodes=nodes),))))
    assert max(map(len, lines)) <= WIDTH
    assert lines[-1].endswith(ending)


def test_spans_use_two_units():
    assert list(map(format_span, (45, 139, 29100))) == ["45s", "2m19s", "8h05m"]
