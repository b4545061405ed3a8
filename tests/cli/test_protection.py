"""`protected: true`: what would change the cluster is refused before anybody is asked anything."""

from pathlib import Path

import pytest

from stressor.cli.manual import commands
from stressor.config.inventory import load_inventory
from stressor.lifeline import refresh
from stressor.main import main, stressor

PHASES = (
    "suite: s\nphases: [{name: p, kind: cpu, placement: {nodes: [node1]}, hold: 5s, deadline: 60s}]"
)
CHANGING = {
    "run": "phases.yaml --image i",
    "pull": "",
    "drill": "",
    "drill abort": "",
    "recover": "--confirm c",
    "etcd compact": "--confirm c",
    "etcd defrag": "--confirm c",
    "psi enable": "--for grub --confirm c",
    "psi disable": "--for grub --confirm c",
    "psi crossover": "--for grub --confirm c",
    "psi experiment": "--for grub --confirm c --prometheus http://127.0.0.1:1",
}


@pytest.fixture
def protected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    plain = Path(__file__).with_name("inventory.yaml").read_text()
    (path := tmp_path / "inventory.yaml").write_text(
        plain.replace("vars: {", "vars: {protected: true, ")
    )
    (tmp_path / "phases.yaml").write_text(PHASES)
    refresh(tmp_path, "c", load_inventory(path).hosts, 0.0)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_INVENTORY", str(path))


@pytest.mark.usefixtures("protected")
@pytest.mark.parametrize("verb", CHANGING)
def test_it_is_refused(verb: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(f"{verb} {CHANGING[verb]}".split())
    assert "cluster c is protected" in "".join(capsys.readouterr())
    assert ended.value.code == 3


def test_no_verb_that_wants_a_confirmation_is_forgotten() -> None:
    verbs = (c for c in commands(stressor) if any("--confirm" in p.opts for p in c.command.params))
    found = {ctx.command_path.removeprefix("stressor ") for ctx in verbs}
    assert found == {verb for verb, words in CHANGING.items() if "--confirm" in words}
