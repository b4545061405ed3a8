"""No shell string is built from data: what a shell is given to run is a constant, and data are its
arguments. ruff keeps `shell=True` and `os.system` out."""

import ast
import re
from collections.abc import Iterator

import pytest

from tests.paths import ROOT

SHELLS = ("sh", "/bin/sh", "bash", "dash")
_RUNS = re.compile(r'"-[a-z]*c"|script_argv\(')
OF_CONSTANTS = {
    ("framing.py", "framed"): "the name and the script of a check",
    ("guard/script.py", "_launcher()"): "a file of the package",
    ("lab/requirements.py", "script"): "one of the constants above it",
    ("probes/boot.py", "script"): "a literal, one line above",
    ("probes/host_scripts.py", "name"): "one of two literals",
    ("remote/scrape.py", "script"): "one of two constants",
    ("probes/boot.py", "_SAME_BOOT + setting"): "a constant in which 0 and 1 are put",
    ("probes/node_config.py", "first + shipped('node_config')"): "a constant, and a file",
}
"""What is not plain to see for a program, and what it is made of."""


def scripts(source: str) -> Iterator[ast.expr]:
    """What follows on `sh -c` or `sh -ec`, and what is given to `script_argv` as the script."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("script_argv"):
            yield from (*node.args[:2], *(word.value for word in node.keywords))
        is_words = isinstance(node, ast.Tuple | ast.List | ast.Call)
        words = [*getattr(node, "elts", ()), *getattr(node, "args", ())] if is_words else []
        for shell, flag, script in zip(words, words[1:], words[2:], strict=False):
            runs = re.fullmatch(r"-[a-z]*c", str(getattr(flag, "value", "")))
            if runs and getattr(shell, "value", "") in SHELLS:
                yield script


def is_constant(script: ast.expr) -> bool:
    """A literal, a module's constant, a file of the package, or a sum of such."""
    match script:
        case ast.BinOp(left, ast.Add(), right):
            return is_constant(left) and is_constant(right)
        case ast.Call(ast.Name("shipped")):
            return True
        case _:
            return isinstance(script, ast.Constant) or getattr(script, "id", "").isupper()


def doubtful(source: str) -> Iterator[str]:
    return (ast.unparse(script) for script in scripts(source) if not is_constant(script))


@pytest.mark.parametrize("script", ["f'rm {x}'", "'rm ' + x", "T.format(x)", "T % x", "line"])
def test_the_lint_sees_a_script_that_is_made(script: str) -> None:
    assert list(doubtful(f"run(['sudo', 'sh', '-c', {script}])")) == [script]
    assert list(doubtful(f"('bash', '-ec', {script})")) == [script]
    assert list(doubtful(f"script_argv(NAME, {script}, word)")) == [script]
    assert list(doubtful(f"run('sh', '-c', _SCRIPT, 'sh', {script})")) == []


def test_every_script_for_a_shell_is_a_constant() -> None:
    package = ROOT / "stressor"
    texts = {str(path.relative_to(package)): path.read_text() for path in package.rglob("*.py")}
    running = {name: text for name, text in texts.items() if _RUNS.search(text)}
    found = {(name, one) for name, text in running.items() for one in doubtful(text)}
    assert found == set(OF_CONSTANTS)
