"""No shell string is built from data: what a shell is given to run is a constant, and data are its
arguments. ruff keeps `shell=True` and `os.system` out."""

import ast
from collections.abc import Iterator

import pytest

from tests.evidence.sources import ROOT

SHELLS = ("sh", "/bin/sh", "bash", "dash")
OF_CONSTANTS = {
    ("framing.py", "framed"): "the name and the script of a check",
    ("guard/script.py", "_launcher()"): "a file of the package",
    ("lab/requirements.py", "script"): "one of the constants above it",
    ("probes/boot.py", "script"): "a literal, one line above",
    ("remote/scrape.py", "script"): "one of two constants",
}
"""What is not plain to see for a program, and what it is made of."""


def doubtful(source: str) -> Iterator[str]:
    """What follows on `sh -c` and is neither a literal nor a module's constant."""
    for node in ast.walk(ast.parse(source)):
        is_words = isinstance(node, ast.Tuple | ast.List | ast.Call)
        words = [*getattr(node, "elts", ()), *getattr(node, "args", ())] if is_words else []
        for shell, flag, script in zip(words, words[1:], words[2:], strict=False):
            runs = getattr(shell, "value", "") in SHELLS and getattr(flag, "value", "") == "-c"
            if runs and not (
                isinstance(script, ast.Constant) or getattr(script, "id", "").isupper()
            ):
                yield ast.unparse(script)


@pytest.mark.parametrize("script", ["f'rm {x}'", "'rm ' + x", "T.format(x)", "T % x", "line"])
def test_the_lint_sees_a_script_that_is_made(script: str) -> None:
    assert list(doubtful(f"run(['sudo', 'sh', '-c', {script}])")) == [script]
    assert list(doubtful(f"run('sh', '-c', _SCRIPT, 'sh', {script})")) == []


def test_every_script_for_a_shell_is_a_constant() -> None:
    package = ROOT / "stressor"
    texts = {str(path.relative_to(package)): path.read_text() for path in package.rglob("*.py")}
    found = {
        (name, one) for name, text in texts.items() if '"-c"' in text for one in doubtful(text)
    }
    assert found == set(OF_CONSTANTS)
