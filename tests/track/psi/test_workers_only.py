"""PSI maintenance on a cluster in workers-only mode."""

from dataclasses import MISSING, fields

import pytest

from stressor.base.errors import Refused
from stressor.track.psi.reboot import service
from tests.support.workers_only import MANAGED


def test_reboots_are_refused_before_the_cluster_is_contacted(tmp_path, monkeypatch):
    inventory = tmp_path / "inventory.yaml"
    inventory.touch()
    monkeypatch.setattr(service, "open_inventory", lambda path: MANAGED)
    required = {field.name: None for field in fields(service.RebootOptions) if field.default is MISSING}
    with pytest.raises(Refused, match="workers-only mode"):
        service.open_maintenance_context(service.RebootOptions(**{**required, "inventory": str(inventory)}))
