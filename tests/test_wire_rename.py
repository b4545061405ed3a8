"""Renames persisted classes and fields in a copy of the package, and keeps their keys: the output stays the same."""

import ast
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import stressor
from tests.compat.cases import COMMANDS
from tests.compat.workspace import open_workspace

PACKAGE = Path(stressor.__file__).parent
SUFFIX = "_x9"
# These print times, or write to the history.
NOT_REPEATABLE = ("status", "abort-unreachable", "diagnose-unreachable", "history-import")
WRITER = """
import sys
from pathlib import Path
from stressor.lab.simulation.incident import create_incident, to_journal_records
from stressor.load.plan.plan_file import read_plan, write_plan
from stressor.access.state.lifeline import read_lifeline, write_lifeline

output = Path(sys.argv[1])
print(write_lifeline(output, read_lifeline(Path("state/lifeline/lab.json"))).read_text())
write_plan(output / "plan.json", read_plan(Path("today.plan")))
print((output / "plan.json").read_text())
simulation = create_incident("r1")
simulation.run()
for record in to_journal_records(simulation):
    print(record.kind, record.data)
"""


def find_persisted_classes(tree):
    for node in tree.body:
        if "wire.names" in "".join(map(ast.unparse, getattr(node, "decorator_list", ()))):
            yield node


def find_foreign_names(tree, has_sql):
    """Yield the names that a module shares with a library, a command line option or a column."""
    nodes = list(ast.walk(tree))
    libraries = {alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names}
    yield from libraries
    for node in nodes:
        match node:
            case ast.ImportFrom(module=module) if not module.startswith("stressor"):
                yield from (alias.name for alias in node.names)
            case ast.Attribute(value=ast.Name(id=owner)) if owner in libraries:
                yield node.attr
            case ast.Call(func=ast.Attribute(attr="argument"), args=[ast.Constant(value=name), *_]):
                yield name
            case ast.Call(func=ast.Attribute(attr="option"), args=[_, *_, ast.Constant(value=name)]):
                yield name
            case ast.Constant(value=str(text)) if has_sql or text.startswith("--"):
                yield text.removeprefix("--").replace("-", "_")


def choose_names(trees):
    """Return the persisted classes and fields that can be renamed by name alone. A one-word
    field such as `name` cannot: that takes the type inference of a refactoring tool."""
    classes = [node for tree in trees.values() for node in find_persisted_classes(tree)]
    fields = {item.target.id for cls in classes for item in cls.body if isinstance(item, ast.AnnAssign)}
    names = {cls.name for cls in classes} | {name for name in fields if "_" in name}
    for path, tree in trees.items():
        names -= {path.stem, path.parent.name, *find_foreign_names(tree, "history" in path.parts)}
    return names


def keep_wire_keys(cls, names):
    """Rewrite a class's declaration so that its fields keep their keys once `names` are renamed."""
    (call,) = (decorator for decorator in cls.decorator_list if ast.unparse(decorator).startswith("wire.names"))
    declared = {keyword.arg: ast.literal_eval(keyword.value) for keyword in call.keywords}
    renamed, optional = {}, []
    for item in cls.body:
        if not isinstance(item, ast.AnnAssign) or "ClassVar" in ast.unparse(item.annotation):
            continue
        old_name = item.target.id
        new_name = old_name + SUFFIX if old_name in names else old_name
        renamed[new_name] = declared.get("renamed", {}).get(old_name, old_name)
        if old_name in declared.get("optional", ()):
            optional.append(new_name)
    source = f"names(tag={declared.get('tag')!r}, renamed={renamed!r}, optional={optional!r})"
    call.keywords = ast.parse(source, mode="eval").body.keywords


def rename_identifiers(tree, names):
    for cls in find_persisted_classes(tree):
        keep_wire_keys(cls, names)
    for node in ast.walk(tree):
        for attribute in ("id", "attr", "arg", "name"):
            if getattr(node, attribute, None) in names:
                setattr(node, attribute, getattr(node, attribute) + SUFFIX)
        if isinstance(node, ast.AnnAssign):
            for part in ast.walk(node.annotation):
                if isinstance(part, ast.Constant) and part.value in names:
                    part.value += SUFFIX
        if isinstance(node, ast.MatchClass):
            node.kwd_attrs = [name + SUFFIX * (name in names) for name in node.kwd_attrs]
    return ast.unparse(tree)


def collect_output(workspace, source, output):
    commands = [[*line.split(), "-o", "json"] for name, line in COMMANDS.items() if name not in NOT_REPEATABLE]
    results = workspace.run_batch(commands, PYTHONPATH=str(source))
    assert [stderr for _, stdout, stderr in results if not stdout] == []
    environment = workspace.build_environment(PYTHONPATH=str(source))
    argv = [sys.executable, "-c", WRITER, output]
    files = subprocess.check_output(argv, cwd=workspace.path, env=environment, text=True)
    return [files, *(stdout for _, stdout, _ in results)]


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_renaming_classes_and_fields_changes_no_output(tmp_path):
    copy = tmp_path / "renamed" / "stressor"
    shutil.copytree(PACKAGE, copy, ignore=shutil.ignore_patterns("__pycache__"))
    trees = {path.relative_to(copy): ast.parse(path.read_text()) for path in copy.rglob("*.py")}
    names = choose_names(trees)
    assert len(names) > 300
    for path, tree in trees.items():
        (copy / path).write_text(rename_identifiers(tree, names))

    with open_workspace(tmp_path / "work") as workspace:
        assert workspace.run("plan", "smoke", "--inventory", "inventory.yaml", "--out", "today.plan").returncode == 0
        original = collect_output(workspace, PACKAGE.parent, tmp_path / "original")
        renamed = collect_output(workspace, copy.parent, tmp_path / "output")

    assert list(copy.glob("base/__pycache__/wire.*")), "the renamed copy was not the one that ran"
    assert renamed == original
