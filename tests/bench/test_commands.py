"""Tests for the benchmark of the commands that need no cluster."""

import json

import pytest

from bench.commands.__main__ import PATH, measure_command
from bench.commands.cases import CASES, EXPORTER
from bench.commands.results import list_misses, render
from scripts.pages.benchmarks import list_command_rows
from scripts.pages.summary import Status


def build_document(command, usual, large):
    costs = [{"cpu_s": cpu_s, "memory_mib": memory_mib} for cpu_s, memory_mib in (usual, large)]
    return {"made": {"cpu": "AMD EPYC"}, "commands": [{"command": command, "size": 8, "unit": "hours", "costs": costs}]}


@pytest.mark.parametrize(
    ("command", "usual", "large", "miss"),
    [
        ("report", (1.0, 50), (10.0, 500), None),
        ("report", (1.0, 50), (10.5, 50), "10.5 times the CPU time"),
        ("report", (1.0, 50), (1.0, 600), "12.0 times the memory"),
        (EXPORTER, (1.2, 50), (2.0, 50), "the target is 1 s"),
    ],
)
def test_fast_growth_and_a_missed_target_fail_and_show_on_the_page(command, usual, large, miss):
    document = build_document(command, usual, large)
    assert any(list_misses(document)) == bool(miss)
    assert miss in render(document) if miss else "Missed" not in render(document)
    (row,) = list_command_rows(document)
    assert row.status is (Status.MISSED if miss else Status.MET)
    assert (miss or "") in row.result


def test_every_command_has_a_recorded_result():
    recorded = [row["command"] for row in json.loads(PATH.read_text())["commands"]]
    assert recorded == [command for case in CASES for command in case.commands], "run make bench-commands"


@pytest.mark.slow
def test_failed_command_is_not_measured(tmp_path):
    with pytest.raises(RuntimeError, match="no-such-command"):
        measure_command("no-such-command", tmp_path)
