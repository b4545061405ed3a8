"""Wire names: the mechanism, and that every persisted class of the package declares its names."""

import ast
import importlib
import json
import shutil
import subprocess
import sys
import typing
from dataclasses import MISSING, dataclass, field, is_dataclass
from pathlib import Path

import pytest
from pydantic import TypeAdapter

import stressor
from stressor.access.state import lifeline
from stressor.base import wire
from stressor.engine.controller import effects, events
from stressor.engine.journal.writer import encode_value, get_record_kind
from stressor.safety.etcd.recover import model as recover_model
from tests.compat.workspace import RELEASE, RELEASES

PACKAGE = Path(stressor.__file__).parent
PINNED_NAMES = Path(__file__).parent / "fixtures" / "wire-names.txt"


@wire.names(renamed={"time_s": "at_s", "hostname": "host"})
@dataclass(frozen=True, slots=True)
class Endpoint:
    hostname: str
    time_s: float


@wire.names(
    tag="GuardLost",
    renamed={"endpoints": "peers", "attempts": "retries", "tags": "labels"},
    optional=["attempts", "tags"],
)
@dataclass(frozen=True, slots=True)
class Disconnected:
    endpoints: tuple[Endpoint, ...]
    attempts: int = 0
    tags: dict[str, str] = field(default_factory=dict)


EVENT = Disconnected((Endpoint("node1", 1.5),), attempts=2)
EVENT_JSON = '{"peers": [{"host": "node1", "at_s": 1.5}], "retries": 2}'


def test_writers_use_wire_names():
    assert json.dumps(wire.to_dict(EVENT)) == EVENT_JSON
    assert json.dumps(encode_value(EVENT)) == EVENT_JSON
    assert get_record_kind("event", EVENT) == "event.GuardLost"


def test_readers_use_wire_names():
    assert wire.from_dict(Endpoint, {"at_s": 1.5, "host": "node1"}) == EVENT.endpoints[0]
    assert TypeAdapter(Disconnected).validate_json(EVENT_JSON, strict=True) == EVENT


def test_optional_key_is_omitted_while_the_field_has_its_default():
    assert wire.to_dict(Disconnected(())) == {"peers": ()}
    assert wire.to_dict(Disconnected((), tags={"a": "b"})) == {"peers": (), "labels": {"a": "b"}}


@pytest.mark.parametrize("data", [{"hostname": "node1", "at_s": 1.5}, {"host": "node1"}, [], None])
def test_from_dict_rejects_python_names_missing_keys_and_non_objects(data):
    with pytest.raises(TypeError):
        wire.from_dict(Endpoint, data)


def test_undeclared_class_fails_in_a_test():
    @dataclass
    class Undeclared:
        count: int

    with pytest.raises(wire.MissingNameWarning, match="Undeclared has no wire names"):
        encode_value(Undeclared(1))
    with pytest.raises(wire.MissingNameWarning, match="Endpoint has no wire tag"):
        wire.get_tag(EVENT.endpoints[0])


@pytest.mark.parametrize("arguments", [{"renamed": {"cuont": "n"}}, {"optional": ["cuont"]}])
def test_declaration_of_an_unknown_field_fails_in_a_test(arguments):
    @wire.names(**arguments)
    @dataclass
    class Misspelled:
        count: int = 0

    with pytest.raises(wire.MissingNameWarning, match="Misspelled has no field 'cuont'"):
        wire.to_dict(Misspelled())


def test_undeclared_class_is_written_silently_outside_tests():
    program = (
        "import dataclasses; from stressor.base import wire\n"
        "record = dataclasses.make_dataclass('Undeclared', ['count'])(1)\n"
        "print(wire.get_tag(record), wire.to_dict(record))"
    )
    result = subprocess.run([sys.executable, "-W", "error", "-c", program], capture_output=True)
    assert (result.stdout, result.stderr) == (b"Undeclared {'count': 1}\n", b"")


@pytest.fixture(scope="module")
def sources():
    return {path.relative_to(PACKAGE): path.read_text() for path in PACKAGE.rglob("*.py")}


@pytest.fixture(scope="module")
def declarations(sources):
    for path, text in sources.items():
        if "\n@wire.names(" in text:
            importlib.import_module(".".join(("stressor", *path.with_suffix("").parts)))
    return {
        cls: declaration for cls, declaration in wire.DECLARATIONS.items() if cls.__module__.startswith("stressor.")
    }


def find_dataclasses(annotation):
    if is_dataclass(annotation):
        yield annotation
    for argument in typing.get_args(annotation):
        yield from find_dataclasses(argument)


def format_wire_names(cls, tag):
    """Return the line of PINNED_NAMES for a class."""
    name = f"{cls.__module__.removeprefix('stressor.')}.{cls.__name__}"
    parts = [f"{name}[{tag}]:" if tag else f"{name}:"]
    for member in wire.get_fields(cls):
        part = member.key if member.key == member.attribute else f"{member.attribute}={member.key}"
        parts.append(part if member.omitted_value is MISSING else f"{part}?")
    return " ".join(parts)


def test_wire_names_equal_the_pinned_ones(declarations):
    pinned = [line for line in PINNED_NAMES.read_text().splitlines() if not line.startswith("#")]
    current = [format_wire_names(cls, declaration.tag) for cls, declaration in declarations.items()]
    assert sorted(current) == sorted(pinned), (
        f"follow the steps in stressor/base/wire.py, then update {PINNED_NAMES.name}"
    )


def list_keys(cls):
    return [member.key for member in wire.get_fields(cls)]


def test_no_two_fields_share_a_key(declarations):
    assert declarations
    for cls in declarations:
        keys = list_keys(cls)
        assert len(set(keys)) == len(keys), f"{cls}: {keys}"


def test_every_optional_field_has_a_default(declarations):
    for cls, declaration in declarations.items():
        for member in wire.get_fields(cls):
            if member.attribute in declaration.optional:
                assert member.omitted_value is not MISSING, f"{cls}: give {member.attribute} a default"


def test_every_class_nested_in_a_persisted_class_is_declared(declarations):
    undeclared = {
        f"{nested.__module__}.{nested.__name__} in {cls.__name__}"
        for cls in declarations
        for annotation in typing.get_type_hints(cls).values()
        for nested in find_dataclasses(annotation)
        if nested not in declarations
    }
    assert not undeclared, "add @wire.names to these classes"


@pytest.mark.parametrize("union", [events.Event, effects.Effect, recover_model.RecoveryDecision])
def test_every_event_effect_and_decision_has_its_own_tag(union, declarations):
    tags = {cls: cls in declarations and declarations[cls].tag for cls in typing.get_args(union)}
    assert not [cls for cls, tag in tags.items() if not tag], "add @wire.names(tag=...)"
    assert len(set(tags.values())) == len(tags)


def list_required_keys(cls):
    return [member.key for member in wire.get_fields(cls) if member.omitted_value is MISSING]


UNDECLARED_SINCE_RELEASE = [
    "-: blocks seed share move_leader",
    "-: changes outliers unknown settled",
    "-: figure doubt",
    "-: nights digest judgement",
    "-: nights outliers start borders digest",
    "-: phase component functions flame_graph why",
    "-: phase name source before after change",
    "LeaderMoved: at_s to was now problem",
    "MoveLeader: to issued_at_s",
]
"""A cache that is rebuilt, the `profiles` of `nightly`, the rows of `compare`, whose keys tests/compat checks, and what
`move_leader` wrote."""


def test_released_wire_names_are_still_declared(declarations):
    """Also covers output that tests/compat cannot produce without a cluster."""
    missing = []
    for line in (RELEASE / "wire-names.txt").read_text().splitlines():
        tag, _, keys = line.partition(":")
        if not any(
            tag in ("-", current.tag) and [k for k in list_required_keys(cls) if k in keys.split()] == keys.split()
            for cls, current in declarations.items()
        ):
            missing.append(line)
    assert missing == UNDECLARED_SINCE_RELEASE


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_closing_a_run_changes_nothing_else_in_a_released_lifeline_file(tmp_path, release):
    shutil.copytree(release / "state" / "lifeline", tmp_path / "lifeline")
    (path,) = tmp_path.glob("lifeline/*.json")
    expected = json.loads(path.read_text())
    expected["runs"][-1]["closed_unix_s"] = 5.0

    lifeline.close_run(tmp_path, path.stem, expected["runs"][-1]["run"], 5.0)

    assert json.loads(path.read_text()) == expected


def test_released_lifeline_file_keeps_its_content_in_the_current_schema(tmp_path):
    content = lifeline.read_lifeline(RELEASE / "state" / "lifeline" / "lab.json")
    assert lifeline.read_lifeline(lifeline.write_lifeline(tmp_path, content)) == content
    # As df6fafe computes it. Another digest would invalidate every recorded drill.
    assert lifeline.compute_access_digest(content.hosts[0]) == "63ad685096d9ef98"


def test_no_module_derives_a_format_from_python_names(sources):
    banned = {"asdict", "_asdict", "model_dump", "model_dump_json", "auto", "vars", "pickle"}
    uses = [
        f"{path}:{node.lineno}"
        for path, text in sources.items()
        if any(f"{name}(" in text for name in banned) or "pickle" in text
        for node in ast.walk(ast.parse(text))
        if getattr(node, "id", None) in banned or getattr(node, "attr", None) in banned
    ]
    assert not uses, "use wire.to_dict, and give enum members explicit values"
