"""`ansible-inventory` and stressor read the same hosts, groups and values from a draft."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.config.values import INLINE_COMMENT
from stressor.access.inventory.loader import read_inventory
from stressor.base.model.hosts import Role
from stressor.load.init.hosts import validate_host_name
from stressor.load.init.matching import DraftHost
from stressor.load.init.render import InventoryDraft, render_inventory
from stressor.safety.etcd.model.readings import Distro
from tests.access.inventory.test_against_ansible import (
    require_ansible,
    run_ansible_inventory,
    summarize_inventory,
    summarize_listing,
)
from tests.load.init.test_render import HOSTILE

pytestmark = pytest.mark.slow

BOTH = frozenset({Role.CONTROL_PLANE, Role.WORKER})
PLAIN = DraftHost("cp1", "192.0.2.1", BOTH, etcd=True, apiserver=True)


def make_hostile_hosts() -> tuple[DraftHost, ...]:
    named = [name for name in HOSTILE if validate_host_name(name) is None]
    return tuple(
        replace(
            PLAIN,
            name=name,
            address=f"2001:db8::{number:x}" if number % 3 else f"192.0.2.{number}",
            roles=(BOTH, frozenset({Role.WORKER}), frozenset({Role.BYSTANDER}))[number % 3],
            variables={
                "ansible_user": INLINE_COMMENT.sub("", name),
                "ansible_port": 22 + number,
                "scratch_dir": f"/{name}",
            },
            notes=(f"{name}\n{name}",),
        )
        for number, name in enumerate(named, start=1)
    )


@pytest.mark.parametrize(
    "draft",
    [
        InventoryDraft("c", (PLAIN,)),
        InventoryDraft("c", (PLAIN,), login={"ansible_user": "no", "ansible_become": True}),
        InventoryDraft("c", (PLAIN, *make_hostile_hosts()), context="yes", distro=Distro.K3S, sources=HOSTILE),
    ],
    ids=["one host", "a login for all", "hostile names"],
)
def test_a_draft_means_the_same_to_ansible(tmp_path: Path, draft: InventoryDraft) -> None:
    path = tmp_path / "inventory.yaml"
    path.write_text(render_inventory(draft))
    inventory = read_inventory(path, None, tmp_path)
    assert summarize_inventory(inventory) == summarize_listing(run_ansible_inventory(path), tmp_path)
    assert {host.name for host in inventory.hosts} == {host.name for host in draft.hosts}
    assert read_inventory(path, require_ansible().run_program, tmp_path) == inventory
