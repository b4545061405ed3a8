"""Seeded state directories, inventories and load for tests of the scope of an abort (I12)."""

import json
import random
import time
from dataclasses import dataclass, replace

from stressor.access.state.lifeline import Lifeline, RunEntry, get_lifeline_path, write_lifeline

CLUSTER = "staging"
UID = "11111111-1111-4111-8111-111111111111"
OTHER_UID = "22222222-2222-4222-8222-222222222222"
STALE_AGE_S = 3 * 86400.0
AMBIGUOUS_STATES = ("other name", "other overdue", "other damaged")
STATES = (
    "none",
    "stale",
    "several runs",
    "same name",
    "one run",
    "missing host",
    "two files",
    "damaged",
    *AMBIGUOUS_STATES,
)


def make_run(run, hosts, age_s=10.0):
    started_s = time.time() - age_s
    return RunEntry(run, started_s, started_s + 600.0, "/j", "n", None, tuple(host.name for host in hosts))


def write_inventory(folder, hosts, *, cluster=CLUSTER, uid=None, is_configured=True):
    """The first host is the control plane."""
    variables = {"stressor_cluster": cluster, "stressor_ssh_config": "none", "ansible_user": "root"}
    if uid is not None:
        variables["stressor_cluster_uid"] = uid
    document = {"all": {"vars": variables}, "control_plane": {"hosts": {}}, "workers": {"hosts": {}}}
    for host in hosts:
        (route,) = host.routes
        group = "control_plane" if host is hosts[0] else "workers"
        document[group]["hosts"][host.name] = {
            "ansible_host": route.address,
            "ansible_port": route.port,
            "ansible_ssh_private_key_file": route.key_path,
            "stressor_host_key": route.host_key,
        }
    (folder / "inventory.yaml").write_text(json.dumps(document, indent=1))
    if is_configured:
        (folder / "stressor.yaml").write_text("inventory: inventory.yaml\n")


@dataclass(frozen=True)
class Scenario:
    """`load` has a run ID by host name. `is_unambiguous` means that the files identify the cluster."""

    state: str
    load: dict
    is_unambiguous: bool


def write_scenario(seed, folder, hosts, foreign_hosts):
    """Write `folder/state` and the inventory of `hosts`. `foreign_hosts` are another cluster's, with the same names."""
    rng = random.Random(seed)
    kind, state = STATES[seed % len(STATES)], folder / "state"

    def pick_run(run, candidates, age_s=10.0):
        return make_run(run, rng.sample(candidates, rng.randint(1, len(candidates))), age_s)

    stale, current = pick_run("tstale", hosts, STALE_AGE_S), pick_run("tcurrent", hosts)
    stored = Lifeline(CLUSTER, 1.0, hosts, cluster_uid=rng.choice((None, UID)))
    foreign = Lifeline("other", 1.0, foreign_hosts, (pick_run("tforeign", foreign_hosts, STALE_AGE_S),))
    namesake_runs = rng.choice(((), foreign.runs, (pick_run("tforeign", foreign_hosts),)))
    lifelines = {
        "none": (),
        "stale": (replace(stored, runs=(stale,)),),
        "several runs": (replace(stored, runs=(stale, pick_run("tsecond", hosts), current)),),
        "same name": (
            replace(foreign, cluster=CLUSTER, runs=namesake_runs, cluster_uid=rng.choice((None, OTHER_UID))),
        ),
        "one run": (replace(stored, runs=(current,)),),
        "missing host": (replace(stored, hosts=hosts[:-1], runs=(pick_run("tcurrent", hosts[:-1]),)),),
        "other name": (foreign,),
        "two files": (replace(foreign, runs=()), stored),
        "other overdue": (foreign, stored),
        "other damaged": rng.choice(((foreign,), (foreign, stored))),
        "damaged": (stored,),
    }
    for lifeline in lifelines[kind]:
        write_lifeline(state, lifeline)
    if kind == "damaged":
        get_lifeline_path(state, CLUSTER).write_text("{")
    if kind == "other damaged":
        get_lifeline_path(state, foreign.cluster).write_text("{")

    # In these states, nothing but the inventory says which hosts the cluster has.
    has_inventory = kind in ("same name", "missing host", "other name") or rng.random() < 0.7
    is_broken = has_inventory and rng.random() < 0.1
    if has_inventory:
        write_inventory(folder, hosts, uid=rng.choice((None, UID)))
    if is_broken:
        (folder / "inventory.yaml").write_text("all: {vars: {stressor_cluster: 'not a name'}}\n")
    is_identified = has_inventory or kind in ("stale", "several runs", "one run")
    load = {host.name: rng.choice(("tcolleague", "tcolleague", "tcurrent")) for host in hosts if rng.random() < 0.7}
    return Scenario(kind, load, is_identified and not is_broken and kind not in AMBIGUOUS_STATES)
