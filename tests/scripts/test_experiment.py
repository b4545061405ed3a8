"""The table of experiments and its runner."""

import re
import shlex
import subprocess
import sys

import pytest
from click.testing import CliRunner

from scripts import experiment
from scripts.experiment import Experiment, load_experiments, main, run_experiment
from tests.support.paths import ROOT


def list_test_paths():
    args = (arg for entry in load_experiments().values() for arg in shlex.split(entry.pytest))
    return {ROOT / arg.partition("::")[0] for arg in args if arg.startswith("tests/")}


def test_table_names_existing_tests():
    assert [path for path in list_test_paths() if not path.exists()] == []


def test_every_module_with_an_experiment_is_in_the_table():
    paths = list_test_paths()
    marked = [
        module
        for module in (ROOT / "tests").rglob("test_*.py")
        if re.search(r"pytest\.mark\.evidence", module.read_text())
    ]
    assert marked
    assert [module for module in marked if not paths & {module, *module.parents}] == []


def test_docs_name_existing_experiments():
    pages = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]
    text = " ".join(" ".join(page.read_text().split()) for page in pages)
    named = set(re.findall(r"make experiment NAME=([a-z][\w-]*)", text))
    assert named
    assert named - set(load_experiments()) == set()


def test_list_has_a_line_for_each_experiment():
    lines = CliRunner().invoke(main, ["list"]).stdout.splitlines()
    assert [line.split()[0] for line in lines] == list(load_experiments())


@pytest.mark.parametrize("name", ["", "aborts"])
def test_unknown_name_is_refused_with_the_known_names(name):
    result = CliRunner().invoke(main, ["run", name])
    assert result.exit_code == 2
    assert "abort, abort-full-node, abort-latency" in result.stderr


@pytest.mark.parametrize(
    ("failing", "expected"),
    [
        (None, ["scripts/setup.sh", "prepare", "pytest", "scripts.pages"]),
        ("prepare", ["scripts/setup.sh", "prepare"]),
        ("pytest", ["scripts/setup.sh", "prepare", "pytest", "scripts.pages"]),
    ],
)
def test_failed_setup_stops_and_failed_tests_still_update_pages(monkeypatch, failing, expected):
    steps = []

    def fake_run(argv, **_):
        steps.append(argv[2] if argv[1].startswith("-") else argv[1])
        return subprocess.CompletedProcess(argv, 7 if steps[-1] == failing else 0)

    monkeypatch.setattr(experiment.subprocess, "run", fake_run)
    code = run_experiment(Experiment("", "", pytest="tests/sim", setup=["prepare"]))
    assert (steps, code) == (expected, 7 if failing else 0)


@pytest.mark.slow
def test_an_experiment_runs_only_when_it_is_selected():
    """Otherwise `pytest tests/sim`, which replays a seed, would also overwrite docs/evidence."""
    command = (sys.executable, "-m", "pytest", "--collect-only", "-q", "tests/sim/test_many_seeds.py")
    for options, is_selected in (((), False), (("-m", "evidence"), True)):
        done = subprocess.run((*command, *options), cwd=ROOT, capture_output=True, text=True, check=False)
        assert ("::test_evidence_sim" in done.stdout) is is_selected, done.stdout
