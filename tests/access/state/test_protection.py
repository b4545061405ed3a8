"""`protected: true` refuses every command that would change the cluster, before any connection."""

import sys
from pathlib import Path

import click
import pytest

from stressor.main import main, stressor
from stressor.manual import walk_commands
from stressor.safety.cluster.lifeline_update import publish_lifeline
from tests.support.child_process import run_isolated
from tests.support.inventories import load_inventory
from tests.support.paths import FIXTURE_DIR

PHASES = "suite: s\nphases: [{name: p, kind: cpu, placement: {nodes: [node1]}, hold: 5s, deadline: 60s}]"
MUTATING = {
    "run": "phases.yaml --image i",
    "preflight": "--prepare",
    "pull": "",
    "image load": "",
    "drill": "",
    "recover": "--confirm c",
    "etcd compact": "--confirm c",
    "etcd defrag": "--confirm c",
    "etcd restore": "--from-member node1 --confirm c",
    "psi enable": "--for grub --confirm c",
    "psi disable": "--for grub --confirm c",
    "psi crossover": "--for grub --confirm c",
    "psi experiment": "--for grub --confirm c --prometheus http://127.0.0.1:1",
}
VIA_RUN = {"nightly"}
REMOVING_LOAD = {"abort", "cleanup", "unlock"}
READ_ONLY = {
    *("diagnose", "drill lifeline", "etcd snapshot", "etcd status", "init", "metrics", "plan"),
    *("profile collect", "psi compare", "psi estimate", "psi status"),
}
LOCAL_ONLY = {
    *("changepoints", "compare", "completion", "config", "crossover", "demo", "docs", "examples"),
    *("exit-codes", "exporter", "history", "lab", "man", "manifests", "profile diff"),
    *("profile show", "profile since", "psi relabel", "report", "status", "watch"),
}
"""These commands and their subcommands never contact an inventory's cluster."""


@pytest.fixture
def protected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    plain = (FIXTURE_DIR / "cli" / "inventory.yaml").read_text()
    (path := tmp_path / "inventory.yaml").write_text(plain.replace("vars: {", "vars: {protected: true, "))
    (tmp_path / "phases.yaml").write_text(PHASES)
    publish_lifeline(tmp_path, "c", load_inventory(path).hosts, 0.0)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_INVENTORY", str(path))


@pytest.mark.usefixtures("protected")
@pytest.mark.parametrize("command", MUTATING)
def test_mutating_command_is_refused(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(f"{command} {MUTATING[command]}".split())
    assert "cluster c is protected" in "".join(capsys.readouterr())
    assert ended.value.code == 3


@pytest.mark.usefixtures("protected")
def test_recovery_plan_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["recover", "--write-plan", "plan.json"])
    assert "cluster c is protected" in "".join(capsys.readouterr())
    assert ended.value.code == 3


@pytest.mark.usefixtures("protected")
@pytest.mark.parametrize("output", ["text", "json"])
def test_i11_plan_reports_protection_and_writes_no_plan_file(output, capsys) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["plan", "phases.yaml", "--image", "i", "--out", "plan.json", "-o", output])
    printed = capsys.readouterr().out
    assert ended.value.code == 3
    assert "cluster c is protected" in printed
    assert "stressor run phases.yaml" not in printed
    assert not Path("plan.json").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    "command", ["stressor.safety.abort.cli", "stressor.safety.etcd.cli.diagnose", "stressor.safety.etcd.cli.recover"]
)
def test_i6_emergency_commands_do_not_validate_the_inventory(command, tmp_path) -> None:
    """They take their hosts from the lifeline file, or pass the inventory to Ansible unread."""
    script = f"import sys, {command}, stressor.safety.etcd.cli.ansible; print(*sys.modules)"
    modules = run_isolated(sys.executable, "-c", script, state=tmp_path).stdout.split()
    assert command in modules
    assert not {"stressor.access.inventory.schema", "stressor.access.inventory.outline"} & set(modules)


@pytest.mark.slow
@pytest.mark.usefixtures("protected")
def test_nightly_is_refused(tmp_path: Path) -> None:
    args = (sys.executable, "-m", "stressor", "nightly", *MUTATING["run"].split())
    done = run_isolated(*args, "--inventory", "inventory.yaml", state=tmp_path)
    assert (done.returncode, "cluster c is protected" in done.stderr) == (3, True)


def test_every_command_is_classified() -> None:
    command_names = {
        ctx.command_path.removeprefix("stressor ")
        for ctx in walk_commands(stressor)
        if not isinstance(ctx.command, click.Group) or ctx.command.invoke_without_command
    }
    known = {"stressor", "image build", "image push", *MUTATING, *VIA_RUN, *REMOVING_LOAD, *READ_ONLY, *LOCAL_ONLY}
    assert {command for command in command_names - known if command.split()[0] not in LOCAL_ONLY} == set()


def test_every_command_with_confirm_is_classified_as_mutating() -> None:
    command_names = (c for c in walk_commands(stressor) if any("--confirm" in p.opts for p in c.command.params))
    result = {ctx.command_path.removeprefix("stressor ") for ctx in command_names}
    assert result == {command for command, args in MUTATING.items() if "--confirm" in args}
