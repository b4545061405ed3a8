"""No shell script is built from data: scripts are constants, and data is passed as arguments.

ruff bans `shell=True` and `os.system`.
"""

import ast
import re
from collections.abc import Iterator

import pytest

from tests.support.paths import ROOT

SHELLS = ("sh", "/bin/sh", "bash", "dash")
_RUNS = re.compile(r'"-[a-z]*c"|script_(argv|query)\(')
ALLOWED_SCRIPTS = {
    ("base/common/framing.py", "framed"): "the name and the script of a check",
    ("base/common/framing.py", "name"): "the name of a query, which is checked at its caller",
    ("base/common/framing.py", "body"): "the script of a query, which is checked at its caller",
    ("safety/guard/script.py", "_read_launcher()"): "a file of the package",
    ("lab/requirements.py", "script"): "one of the constants above it",
    ("track/psi/reboot/policy.py", "script"): "a literal, one line above",
    ("safety/etcd/probes/scripts.py", "name"): "one of two literals",
    ("safety/etcd/probes/scripts.py", "frame"): "the name of a preflight check",
    ("load/preflight/host_collector.py", "self.NAME"): "the name of a preflight check",
    ("measure/soak/events_hosts.py", "body"): "up to four constants, joined",
    ("access/net/tunnel.py", "script"): "one of two constants",
    ("track/psi/reboot/policy.py", "_REQUIRE_SAME_BOOT + setting"): "a constant with 0 or 1 substituted",
    (
        "safety/kubelet/parse.py",
        "prelude + load_scripts('stressor.safety.kubelet', 'node_config')",
    ): "a constant, and a file",
    ("load/image/runtime.py", "text"): "a constant, and two files of the package",
    ("lab/crowd.py", "script"): "a file of the package",
    ("measure/workloads/base/cpu_stress.py", "script"): "a file of the package",
    ("measure/workloads/base/memory_stress.py", "script"): "a file of the package",
    ("safety/etcd/recover/restore_steps/commands.py", "script"): "a literal of each caller",
    (
        "access/inventory/proxy_command.py",
        "f'exec {command}'",
    ): "the operator's ProxyCommand; tokens have no shell syntax",
}
"""Scripts that the lint cannot prove constant, and what each consists of."""


def find_scripts(source: str) -> Iterator[ast.expr]:
    """Yield the script after `sh -c` or `sh -ec`, and the script argument of `build_script_argv` or `_query`."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and ast.unparse(node.func).endswith(("script_argv", "script_query")):
            yield from (*node.args[:2], *(keyword.value for keyword in node.keywords if keyword.arg != "parse"))
        is_sequence = isinstance(node, ast.Tuple | ast.List | ast.Call)
        args = [*getattr(node, "elts", ()), *getattr(node, "args", ())] if is_sequence else []
        for shell, flag, script in zip(args, args[1:], args[2:], strict=False):
            runs = re.fullmatch(r"-[a-z]*c", str(getattr(flag, "value", "")))
            if runs and getattr(shell, "value", "") in SHELLS:
                yield script


def is_constant(script: ast.expr) -> bool:
    """Accept a literal, a module constant, a packaged file, or a concatenation of those."""
    match script:
        case ast.BinOp(left, ast.Add(), right):
            return is_constant(left) and is_constant(right)
        case ast.Call(ast.Name("load_scripts")):
            return True
        case ast.Attribute(ast.Name(module), name) if module != "self":
            return name.isupper()
        case _:
            return isinstance(script, ast.Constant) or getattr(script, "id", "").isupper()


def find_non_constant_scripts(source: str) -> Iterator[str]:
    return (ast.unparse(script) for script in find_scripts(source) if not is_constant(script))


@pytest.mark.parametrize("script", ["f'rm {x}'", "'rm ' + x", "T.format(x)", "T % x", "line"])
def test_lint_detects_a_script_built_from_data(script: str) -> None:
    assert list(find_non_constant_scripts(f"run(['sudo', 'sh', '-c', {script}])")) == [script]
    assert list(find_non_constant_scripts(f"('bash', '-ec', {script})")) == [script]
    assert list(find_non_constant_scripts(f"script_argv(NAME, {script}, word)")) == [script]
    assert list(find_non_constant_scripts(f"script_query(NAME, {script}, word, parse=parse)")) == [script]
    assert list(find_non_constant_scripts(f"run('sh', '-c', _SCRIPT, 'sh', {script})")) == []


def test_every_script_for_a_shell_is_a_constant() -> None:
    package = ROOT / "stressor"
    texts = {str(path.relative_to(package)): path.read_text() for path in package.rglob("*.py")}
    running = {name: text for name, text in texts.items() if _RUNS.search(text)}
    flagged = {(name, script) for name, text in running.items() for script in find_non_constant_scripts(text)}
    assert flagged == set(ALLOWED_SCRIPTS)
