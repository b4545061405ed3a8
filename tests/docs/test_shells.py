"""Run the docs' shell commands in real shells: `make experiment NAME=docs`."""

import os
import re
import sys
import textwrap
import urllib.request
from pathlib import Path

import pytest

from tests.load.run.watch.test_commands import STRESSOR, open_terminal, write_journal
from tests.support import journals
from tests.support.child_process import run_isolated
from tests.support.paths import ROOT

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(200)]
PATH = f"{Path(sys.executable).parent}:{os.defpath}:/usr/sbin"
SHELLS = {
    "bash --norc": 'eval "$(stressor completion bash)"',
    "zsh -f": 'eval "$(stressor completion zsh)"',
    "fish --no-config": "stressor completion fish | source",
}
COMPLETED = {
    "ab": "abort",
    "abort --bu": "abort --budget",
    "etcd sn": "etcd snapshot",
    "report -o h": "report -o html",
    "run ph": "run phases.yaml",
    "crossover ph": "crossover phases.yaml",
    "-c inv": "-c inventory.yaml",
    "diagnose --inventory inv": "diagnose --inventory inventory.yaml",
}


@pytest.mark.parametrize("shell", SHELLS)
def test_a_shell_completes(tmp_path: Path, shell: str) -> None:
    assert SHELLS[shell] in (ROOT / "docs" / "install.md").read_text()
    (tmp_path / "phases.yaml").touch()
    (tmp_path / "inventory.yaml").touch()
    with open_terminal(*shell.split(), HOME=str(tmp_path), PATH=PATH) as session:

        def type_and_read(keys: str) -> str:
            """Type `keys` and return the resulting line. Ctrl-A inserts a printf before it."""
            os.write(session.fd, f"{keys}\x01printf '%s ' BE''GIN \x05 E''ND\n".encode())
            session.read_until("BEGIN ")
            return session.read_until(" END")

        type_and_read("ready")
        type_and_read(f"; cd; {SHELLS[shell]}; echo x")
        completed = {prefix: type_and_read(f"stressor {prefix}\t") for prefix in COMPLETED}
    assert completed == {prefix: f"stressor {expected}" for prefix, expected in COMPLETED.items()}


def read_code_block(page: str, first: str) -> str:
    """Return the indented block of a page that starts with `first`."""
    match = re.search(rf"(?m)^    {first}.*\n(    .*\n)*", (ROOT / "docs" / page).read_text())
    assert match is not None
    return textwrap.dedent(match[0])


def run_script(script: str, folder: Path, *args: str) -> str:
    """Run a script in new network, mount and pid namespaces."""
    unshare = ("unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc")
    argv = (*unshare, "sh", "-ec", f'ip link set lo up; cd "$HOME"\n{script}', "sh", *args)
    result = run_isolated(*argv, state=folder, limit_s=180.0, PATH=PATH, HOME=str(folder))
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_curl_gets_the_metrics(tmp_path: Path) -> None:
    (tmp_path / ".curlrc").write_text("fail\nretry-connrefused\nretry 150\nretry-delay 1\n")
    assert "# TYPE stressor_" in run_script(read_code_block("monitoring.md", "stressor exporter serve"), tmp_path)


def test_the_page_of_a_run_is_served(tmp_path: Path) -> None:
    path = write_journal(tmp_path, journals.build_loading_run(), -100.0)
    with open_terminal(*STRESSOR, "watch", "--serve", str(path)) as session:
        session.read_until("PAGE      ")
        with urllib.request.urlopen(session.read_until("\r"), timeout=60.0) as page:
            assert "7f3a" in page.read().decode()
