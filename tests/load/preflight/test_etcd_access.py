"""Access to etcd, and removal of the keys that a journal says may remain."""

from dataclasses import replace
from pathlib import Path

from stressor.base.model.hosts import Host, Route
from stressor.engine.controller import effects as fx
from stressor.load.preflight.etcd_access import remove_leftover_keys
from tests.support.journals import (
    STEP,
    Item,
    build_armed_run,
    build_effect_item,
    build_sample_item,
    encode_journal,
)

UNREACHABLE_HOST = Host("node1", (Route("127.0.0.1", 1),))
WRITES = replace(STEP, kind="control_plane", nodes=("node1",), params={})


def clean_up_after(folder: Path, *items: Item) -> tuple[str, ...]:
    path = folder / "journal.jsonl"
    path.write_bytes(encode_journal([*build_armed_run(), build_sample_item(5.0, 0.0), *items]))
    return remove_leftover_keys("7f3a", path, (UNREACHABLE_HOST,))


def make_key_count_record(count: int | None) -> Item:
    data = {"step": 0, "topic": "etcd_keys", "data": {"prefix": "/stressor/7f3a/", "left": count}}
    return (70.0, "note.Fact", data)


def test_keys_confirmed_deleted_need_no_cleanup(tmp_path: Path) -> None:
    started = build_effect_item(6.0, fx.StartLoad(WRITES, 6.0))
    assert clean_up_after(tmp_path, started, make_key_count_record(0)) == ()
    assert clean_up_after(tmp_path, build_effect_item(6.0, fx.StartLoad(STEP, 6.0))) == ()


def test_i4_keys_may_remain_until_etcd_confirms_deletion(tmp_path: Path) -> None:
    started = build_effect_item(6.0, fx.StartLoad(WRITES, 6.0))
    for items in ((started,), (started, make_key_count_record(None)), (started, make_key_count_record(7))):
        (line,) = clean_up_after(tmp_path, *items)
        assert line.startswith("etcd: keys under /stressor/7f3a/ may remain: node1: ")


def test_missing_journal_contacts_no_host(tmp_path: Path) -> None:
    assert remove_leftover_keys("7f3a", tmp_path / "none", (UNREACHABLE_HOST,)) == ()
