"""A cluster in workers-only mode, and plans for it."""

from dataclasses import replace
from pathlib import Path

from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.base.model.plans import Plan, Suite
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import make_plan
from stressor.load.plan.suites import resolve_phase_file

WORKERS = tuple(Host(f"w{n}", (Route(f"192.0.2.2{n}"),), frozenset({Role.WORKER})) for n in (1, 2))
BYSTANDER = Host(
    "b1", (Route("192.0.2.9"),), frozenset({Role.BYSTANDER}), etcd_metrics_url="http://127.0.0.1:2381/metrics"
)
MANAGED = Inventory("managed", WORKERS, load_image="load:1", bystanders_none_reason="none", workers_only=True)
WITH_BYSTANDER = replace(MANAGED, hosts=(*WORKERS, BYSTANDER), bystanders_none_reason=None)


def load_built_in_suite(name: str, inventory: Inventory = MANAGED) -> Suite:
    return load_suite(resolve_phase_file(name, Path("/nonexistent")), inventory=inventory)


def plan_suite(suite: Suite, inventory: Inventory = MANAGED) -> Plan:
    return make_plan(suite, inventory, run="7f3a", image=None, election_timeout_s=1.0)
