"""RecordKind: it matches the wire tags, is stored as a plain string, and is the only place that spells a kind."""

import ast
import re
import typing
from pathlib import Path

import pytest

import stressor
from stressor.base import wire
from stressor.engine.controller import effects, events
from stressor.engine.journal.reader import parse_line
from stressor.engine.journal.records import RecordKind, is_event, is_note
from stressor.engine.journal.writer import format_record

PACKAGE = Path(stressor.__file__).parent
KIND = re.compile(r"\b(event|effect|note|packed)\.[A-Z]")
# The kinds that no class's tag pins.
UNTAGGED_KINDS = """
    note.Plan note.VerdictRules note.Soak note.Versions note.Setup note.Continued note.ByHand note.Text note.Fact
    note.Verdict note.RecoveryBegun note.RecoveryTold note.RecoveryEnded packed.Rows packed.Checkpoint
    effect.PlanBegun effect.StageBegun event.StepEnded event.PlanEnded note.Interrupted event.Watched
    note.Cluster
    event.RecoveryEnded note.Maintenance note.CleanupRepeated note.HostUptime note.HostsVerified note.Results
    effect.ExtendIdle effect.SetBaseline effect.MoveLeader event.LeaderMoved note.Requirements
""".split()


def list_tagged_kinds():
    """Return the kind of each event and effect, by its class name in upper snake case."""
    kinds = {}
    for family, union in (("event", events.Event), ("effect", effects.Effect)):
        for cls in typing.get_args(union):
            name = re.sub(r"(?<!^)(?=[A-Z])", "_", cls.__name__).upper()
            kinds[name] = f"{family}.{wire.DECLARATIONS[cls].tag}"
    return kinds


def find_kind_literals(source):
    """Return the strings and bytes in `source` that spell a kind. Docstrings may."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    constants = [node for node in nodes if isinstance(node, ast.Constant) and node not in docstrings]
    return [node.value for node in constants if KIND.search(str(node.value))]


def test_each_event_and_effect_has_a_member_with_its_wire_tag():
    tagged = list_tagged_kinds()
    assert {name: RecordKind[name].value for name in tagged} == tagged


def test_every_other_member_has_a_pinned_value():
    assert sorted(RecordKind.__members__.values()) == sorted([*list_tagged_kinds().values(), *UNTAGGED_KINDS])


def test_member_is_written_formatted_and_looked_up_like_its_string():
    for kind in RecordKind:
        assert format_record(kind, 1.0, {}) == format_record(kind.value, 1.0, {})
        assert (f"{kind}", repr(kind), hash(kind)) == (kind.value, repr(kind.value), hash(kind.value))


@pytest.mark.parametrize(("kind", "families"), [("event.Unheard", (True, False)), ("note.Unheard", (False, True))])
def test_unknown_kind_is_read_and_keeps_its_family(kind, families):
    record = parse_line(format_record(kind, 1.0, {"a": 1}), "journal", 2)
    assert (record.kind, record.data) == (kind, {"a": 1})
    assert (is_event(record.kind), is_note(record.kind)) == families


def test_literals_are_found_in_strings_and_bytes_but_not_in_docstrings():
    source = '"""See note.Plan."""\nkinds = ("event.Tick", b"effect.Finish", "event")'
    assert find_kind_literals(source) == ["event.Tick", b"effect.Finish"]


def test_no_other_module_spells_a_kind():
    literals = {}
    for path in PACKAGE.rglob("*.py"):
        source = path.read_text()
        if KIND.search(source) and (spelled := find_kind_literals(source)):
            literals[str(path.relative_to(PACKAGE))] = spelled
    del literals["engine/journal/records.py"]
    assert literals == {}, "use RecordKind"
