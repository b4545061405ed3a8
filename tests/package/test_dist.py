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

from stressor import __version__
from stressor.base import shipped
from stressor.lab import rootfs
from stressor.lab.paths import resolve_lab_paths
from tests.support.paths import ROOT

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(1200)]
DIST = ROOT / "dist"
WHEEL = DIST / f"stressor-{__version__}-py3-none-any.whl"
HELPS = """
from stressor.main import stressor
from stressor.manual import walk_commands
for context in walk_commands(stressor):
    stressor.main([*context.command_path.split()[1:], "--help"], "stressor", standalone_mode=False)
"""
FAST = "not lab and not ssh and not slow and not evidence"
STDLIB_HEAVY_TESTS = (
    *(
        "tests/contract/kube",
        "tests/engine/journal",
        "tests/access/state/test_lifeline.py",
        "tests/base/common/test_log.py",
    ),
    *("tests/track/nightly/test_cli.py", "tests/base/common/test_fs.py"),
)
ABORT = "tests/safety/abort/test_cli.py::test_concurrent_and_repeated_aborts_report_clean"


def run_checked(*argv: str | Path, cwd: Path = ROOT, **env: str) -> str:
    full_env = {**os.environ, "PYTHONPATH": "", **env}
    result = subprocess.run(argv, cwd=cwd, env=full_env, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout[-2000:] + result.stderr[-2000:]
    return result.stdout


def test_the_wheel_has_every_file() -> None:
    expected = {name for name in run_checked("git", "ls-files", "stressor").split() if (ROOT / name).is_file()}
    expected |= {f"stressor/base/shipped/{n}" for n in run_checked("git", "ls-files", *shipped.DATA_DIRS).split()}
    expected |= {f"stressor/base/shipped/{n}" for n in run_checked("git", "ls-files", "docs/*.md").split()}
    with zipfile.ZipFile(WHEEL) as wheel:
        assert expected - set(wheel.namelist()) == set()


def test_the_sbom_names_what_is_installed() -> None:
    components = json.loads((DIST / "sbom.cdx.json").read_text())["components"]
    listed = {f"{component['name']}=={component['version']}".lower().replace("-", "_") for component in components}
    assert listed == set((DIST / "requirements.txt").read_text().lower().split()[::2])


def test_pipx_installs_it_and_it_works_without_a_network(tmp_path: Path) -> None:
    homes = {f"PIPX_{name}": str(tmp_path / name) for name in ("HOME", "BIN_DIR", "MAN_DIR")}
    # pipx wants an index for its own pip. `make dist` and the image install without one.
    run_checked(ROOT / ".venv-tools/bin/pipx", "install", WHEEL, cwd=tmp_path, **homes)

    def run_offline(*args: str) -> str:
        path, state = f"{tmp_path / 'BIN_DIR'}:/usr/bin", str(tmp_path)
        return run_checked("unshare", "--net", *args, cwd=tmp_path, PATH=path, STRESSOR_STATE=state)

    assert "Usage: kubectl stressor abort" in run_offline("kubectl-stressor", "abort", "--help")
    assert "stressor-abort" in run_offline("stressor", "man", "man1")
    assert "own/playbooks" in run_offline("stressor", "examples", "own")
    assert "report.html" in run_offline("stressor", "demo", "--simulated")


def test_install_from_a_git_url_runs_the_simulated_demo(tmp_path: Path) -> None:
    """pip clones the last commit, so a file that the demo needs and git lacks fails this."""
    homes = {f"PIPX_{name}": str(tmp_path / name) for name in ("HOME", "BIN_DIR", "MAN_DIR")}
    commit = run_checked("git", "rev-parse", "HEAD").strip()
    run_checked(ROOT / ".venv-tools/bin/pipx", "install", f"git+{ROOT.as_uri()}@{commit}", cwd=tmp_path, **homes)
    program = tmp_path / "BIN_DIR" / "stressor"
    assert __version__ in run_checked(program, "--version", cwd=tmp_path).split()
    run_checked(program, "demo", "--simulated", cwd=tmp_path, STRESSOR_STATE=str(tmp_path / "state"))
    reports = list((tmp_path / "state").rglob("report.html"))
    assert len(reports) == 2, "the search and the incident each have a report"
    assert all("</html>" in report.read_text() for report in reports)


def test_both_images_are_built_without_an_engine_and_run(tmp_path: Path) -> None:
    """Uses the lab's root filesystem as the base, so no registry is contacted."""

    def buildah(*args: str | Path) -> str:
        store = ("--root", tmp_path / "root", "--runroot", tmp_path / "run")
        return run_checked("unshare", "--mount", "buildah", *store, *args, BUILDAH_ISOLATION="chroot")

    buildah("from", "--name", "debian", "scratch")
    buildah("add", "debian", rootfs.get_rootfs_path(resolve_lab_paths()), "/")
    buildah("add", "debian", sys.base_prefix, "/opt/python")
    buildah("config", "--env", "PATH=/opt/python/bin:/usr/local/bin:/usr/sbin:/usr/bin", "debian")
    buildah("commit", "debian", "base")
    for name, context in (("load", "containers"), ("cronjob", "dist")):
        file = f"containers/{name}.Containerfile"
        buildah("build", "--build-arg", "BASE=localhost/base", "-f", file, "-t", name, context)
        buildah("from", "--name", name, f"localhost/{name}")
    ends = (f"STRESSOR_{name}={int(time.time()) + 300}" for name in ("RUN", "START_BY", "END_BY"))
    assert "fio-3.33" in buildah("run", "load", "--", "env", *ends, "stressor-entry", "fio", "-v")
    assert "--detach" in buildah("run", "cronjob", "--", "stressor", "run", "--help")


def test_the_wheel_runs_without_the_checkout(tmp_path: Path) -> None:
    """Runs every command's help, the demo, an SSH abort and the stdlib-heavy tests against only the wheel."""
    bin_dir, work = tmp_path / "venv/bin", tmp_path / "work"
    run_checked(sys.executable, "-m", "venv", bin_dir.parent)
    pip = (bin_dir / "pip", "install", "-q", "--no-compile")
    run_checked(*pip, "--require-hashes", "-r", ROOT / "requirements.lock")
    run_checked(*pip, "--no-deps", WHEEL)
    shutil.copytree(ROOT / "tests", work / "tests", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", work)
    helps = run_checked(bin_dir / "python", "-W", "error", "-c", HELPS, cwd=work)
    assert "Usage: stressor psi crossover" in helps
    demo = (bin_dir / "stressor", "demo", "--simulated")
    assert "report.html" in run_checked(*demo, cwd=work, STRESSOR_STATE=str(tmp_path))
    for tests in (("-m", FAST, *STDLIB_HEAVY_TESTS), (ABORT,)):
        assert " passed" in run_checked(bin_dir / "python", "-m", "pytest", "-q", *tests, cwd=work)
