"""Run docs/getting-started.md as a non-root user, with a wheel installed outside the checkout."""

import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from stressor.lab.paths import resolve_lab_paths
from tests.e2e.harness import LabHarness
from tests.e2e.tutorial import Exchange, Operator, describe_mismatch, parse_exchanges
from tests.support.paths import ROOT
from tests.support.wheel import install_wheel

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]
PAGE = ROOT / "docs" / "getting-started.md"
UNPRIVILEGED_UID = 65534


def test_a_page_is_read_as_commands_and_their_output() -> None:
    page = "text\n```console\n$ a <<E\n> b\n> E\nout 1\nout 2\n$ c\n```\n```\n$ no\n```\n"
    assert list(parse_exchanges(page)) == [Exchange("a <<E\nb\nE\n", "out 1\nout 2\n"), Exchange("c\n", "")]
    assert describe_mismatch("one ... three\n", "one two three\n") is None
    assert describe_mismatch("one two\n", "one three\n") is not None


@pytest.fixture
def operator(lab: LabHarness) -> Iterator[Operator]:
    """A home directory for uid 65534, with the wheel installed and the lab's kubeconfig and key."""
    with tempfile.TemporaryDirectory(dir="/var/tmp", prefix="stressor-tutorial-") as name:
        folder = Path(name)
        folder.chmod(0o755)
        install_wheel(folder / "venv")
        home = folder / "home"
        home.mkdir()
        image = _copy_credentials(home)
        assert image == lab.inventory.load_image
        # Flush the installation's writes, which would otherwise slow the lab's etcds.
        os.sync()
        env = {"PATH": f"{folder / 'venv' / 'bin'}:/usr/bin:/bin", "HOME": str(home), "USER": "me"}
        env |= {"LC_ALL": "C.UTF-8", "COLUMNS": "80", "LOAD_IMAGE": image}
        yield Operator(UNPRIVILEGED_UID, home, env)


def _copy_credentials(home: Path) -> str:
    """Run the tutorial's administrator commands, and return the load image."""
    (block,) = re.findall(r"(?ms)^```sh\n(.*?)^```$", PAGE.read_text())
    env = {"PATH": os.defpath, "HOME": str(home), "LAB": str(resolve_lab_paths().state)}
    argv = ("sh", "-ec", f'{block}echo "$LOAD_IMAGE"')
    image = subprocess.check_output(argv, cwd=home, env=env, text=True, timeout=30)
    for path in (home, *home.rglob("*")):
        os.chown(path, UNPRIVILEGED_UID, UNPRIVILEGED_UID)
    return image.strip()


def test_the_tutorial_is_what_happens(operator: Operator) -> None:
    for exchange in parse_exchanges(PAGE.read_text()):
        output = operator.run_command(exchange.command, timeout_s=300)
        mismatch = describe_mismatch(exchange.output, output)
        assert mismatch is None, f"$ {exchange.command}\n{mismatch}"
