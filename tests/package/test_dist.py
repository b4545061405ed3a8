"""Test the output of `make dist` outside the checkout: `make experiment NAME=package`."""

import json
import os
import shutil
import subprocess
import sys
import time
import zipfile
from pathlib import Path

import pytest

from stressor import __version__, shipped
from stressor.lab import rootfs
from stressor.lab.places import places
from tests.paths import ROOT

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(1200)]
DIST = ROOT / "dist"
WHEEL = DIST / f"stressor-{__version__}-py3-none-any.whl"
PYTHONS = os.environ.get("STRESSOR_PYTHONS", "").split() or ["python3.13", "python3.14"]
"""Names on PATH, or paths. One that is not there fails."""
HELPS = """
from stressor.cli.manual import commands
from stressor.main import stressor
for one in commands(stressor):
    stressor.main([*one.command_path.split()[1:], "--help"], "stressor", standalone_mode=False)
"""
FAST = "not lab and not ssh and not slow and not evidence"
OF_LIBRARY = (
    *("tests/contract/kube", "tests/journal", "tests/lifeline", "tests/log"),
    *("tests/cli/test_nightly.py", "tests/test_system.py"),
)
ABORT = "tests/cli/test_abort_contract.py::test_at_the_same_time_and_after_the_end_it_is_clean"


def said(*argv: str | Path, cwd: Path = ROOT, **env: str) -> str:
    known = {**os.environ, "PYTHONPATH": "", **env}
    done = subprocess.run(argv, cwd=cwd, env=known, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]
    return done.stdout


def test_the_wheel_has_every_file() -> None:
    own = {name for name in said("git", "ls-files", "stressor").split() if (ROOT / name).is_file()}
    own |= {f"stressor/shipped/{n}" for n in said("git", "ls-files", *shipped.DATA_DIRS).split()}
    with zipfile.ZipFile(WHEEL) as wheel:
        assert own - set(wheel.namelist()) == set()


def test_the_sbom_names_what_is_installed() -> None:
    components = json.loads((DIST / "sbom.cdx.json").read_text())["components"]
    listed = {f"{one['name']}=={one['version']}".lower().replace("-", "_") for one in components}
    assert listed == set((DIST / "requirements.txt").read_text().lower().split()[::2])


def test_pipx_installs_it_and_it_works_without_a_network(tmp_path: Path) -> None:
    homes = {f"PIPX_{name}": str(tmp_path / name) for name in ("HOME", "BIN_DIR", "MAN_DIR")}
    # pipx wants an index for its own pip. `make dist` and the image install without one.
    said(ROOT / ".venv-tools/bin/pipx", "install", WHEEL, cwd=tmp_path, **homes)

    def alone(*words: str) -> str:
        path, state = f"{tmp_path / 'BIN_DIR'}:/usr/bin", str(tmp_path)
        return said("unshare", "--net", *words, cwd=tmp_path, PATH=path, STRESSOR_STATE=state)

    assert "Usage: kubectl stressor abort" in alone("kubectl-stressor", "abort", "--help")
    assert "stressor-abort" in alone("stressor", "man", "man1")
    assert "own/playbooks" in alone("stressor", "examples", "own")
    assert "report.html" in alone("stressor", "demo", "--simulated")


def test_the_older_kubernetes_client_keeps_the_contract(tmp_path: Path) -> None:
    said(sys.executable, "-m", "pip", "install", "-q", "--target", tmp_path, "kubernetes==36.*")
    asked = "import kubernetes; print(kubernetes.__version__)"
    assert said(sys.executable, "-c", asked, PYTHONPATH=str(tmp_path)).startswith("36.")
    tests = ("-q", "-m", "not lab", "tests/contract/kube")
    assert " passed" in said(sys.executable, "-m", "pytest", *tests, PYTHONPATH=str(tmp_path))


def test_both_images_are_built_without_an_engine_and_run(tmp_path: Path) -> None:
    """Uses the lab's root filesystem as the base, so no registry is contacted."""

    def buildah(*words: str | Path) -> str:
        store = ("--root", tmp_path / "root", "--runroot", tmp_path / "run")
        return said("unshare", "--mount", "buildah", *store, *words, BUILDAH_ISOLATION="chroot")

    buildah("from", "--name", "debian", "scratch")
    buildah("add", "debian", rootfs.folder(places()), "/")
    buildah("commit", "debian", "base")
    for name, context in (("load", "image"), ("cronjob", "dist")):
        file = f"containers/{name}.Containerfile"
        buildah("build", "--build-arg", "BASE=localhost/base", "-f", file, "-t", name, context)
        buildah("from", "--name", name, f"localhost/{name}")
    ends = (f"STRESSOR_{name}={int(time.time()) + 300}" for name in ("RUN", "START_BY", "END_BY"))
    assert "fio-3.33" in buildah("run", "load", "--", "env", *ends, "stressor-entry", "fio", "-v")
    assert "--detach" in buildah("run", "cronjob", "--", "stressor", "run", "--help")


@pytest.mark.parametrize("python", PYTHONS, ids=lambda name: Path(name).name)
def test_a_later_python_runs_the_wheel(tmp_path: Path, python: str) -> None:
    """Runs every command's help, the demo, an SSH abort and the stdlib-heavy tests against only the wheel."""
    own, work = tmp_path / "venv/bin", tmp_path / "work"
    said(python, "-m", "venv", own.parent)
    pip = (own / "pip", "install", "-q", "--no-compile")
    said(*pip, "--require-hashes", "-r", ROOT / "requirements.lock")
    said(*pip, "--no-deps", WHEEL)
    shutil.copytree(ROOT / "tests", work / "tests", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", work)
    helps = said(own / "python", "-W", "error", "-c", HELPS, cwd=work)
    assert "Usage: stressor psi crossover" in helps
    demo = (own / "stressor", "demo", "--simulated")
    assert "report.html" in said(*demo, cwd=work, STRESSOR_STATE=str(tmp_path))
    for tests in (("-m", FAST, *OF_LIBRARY), (ABORT,)):
        assert " passed" in said(own / "python", "-m", "pytest", "-q", *tests, cwd=work)
