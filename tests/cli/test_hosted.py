"""Access to etcd, and removal of the keys that a journal says may remain."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.cli.hosted import etcdctls_for, remove_keys
from stressor.core import effects as fx
from stressor.errors import Refused
from stressor.model import Host, Inventory, Route
from tests.report.journals import PLAN, STEP, Item, armed, effect, raw, sample

DEAD_END = Host("node1", (Route("127.0.0.1", 1),))
WRITES = replace(STEP, kind="control_plane", nodes=("node1",), params={})


def left(folder: Path, *items: Item) -> tuple[str, ...]:
    path = folder / "journal.jsonl"
    path.write_bytes(raw([*armed(), sample(5.0, 0.0), *items]))
    return remove_keys("7f3a", path, (DEAD_END,))


def keys(count: int | None) -> Item:
    data = {"step": 0, "topic": "etcd_keys", "data": {"prefix": "/stressor/7f3a/", "left": count}}
    return (70.0, "note.Fact", data)


def test_a_load_whose_keys_are_proven_gone_owes_nothing(tmp_path: Path) -> None:
    started = effect(6.0, fx.StartLoad(WRITES, 6.0))
    assert left(tmp_path, started, keys(0)) == ()
    assert left(tmp_path, effect(6.0, fx.StartLoad(STEP, 6.0))) == ()


def test_i4_a_load_that_was_stopped_owes_its_keys_until_etcd_says_so(tmp_path: Path) -> None:
    started = effect(6.0, fx.StartLoad(WRITES, 6.0))
    for items in ((started,), (started, keys(None)), (started, keys(7))):
        (line,) = left(tmp_path, *items)
        assert line.startswith("etcd: keys under /stressor/7f3a/ may remain: node1: ")


def test_a_leader_is_moved_only_where_every_member_can_be_asked() -> None:
    members = tuple(replace(DEAD_END, name=name) for name in ("node1", "node2"))
    plan = replace(PLAN, members=("node1", "node2"))
    with pytest.raises(Refused) as refused:
        etcdctls_for(plan, Inventory("c", members))
    assert [line.split(":")[0].strip() for line in str(refused.value).splitlines()[1:]] == [
        "node1",
        "node2",
    ]
    assert etcdctls_for(PLAN, Inventory("c", members)) == {}


def test_without_a_journal_nobody_is_asked(tmp_path: Path) -> None:
    assert remove_keys("7f3a", tmp_path / "none", (DEAD_END,)) == ()
