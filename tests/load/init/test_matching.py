"""Tests for matching hosts to nodes and to known host keys."""

import pytest

from stressor.access.kube.model import NodeFacts
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Role, Taint
from stressor.load.init.hosts import HostEntry
from stressor.load.init.matching import (
    DraftHost,
    KnownHostsFile,
    add_known_host_key,
    convert_nodes_to_entries,
    infer_node_roles,
    is_trusted,
    match_hosts_to_nodes,
)
from stressor.safety.etcd.model.readings import Distro

CP = frozenset({Role.CONTROL_PLANE})
WORKER = frozenset({Role.WORKER})
TAINT = (Taint("node-role.kubernetes.io/control-plane", "NoSchedule"),)


def make_node(
    name: str, address: str, *, control_plane: bool = False, taints: tuple[Taint, ...] = (), roles: tuple[str, ...] = ()
) -> NodeFacts:
    return NodeFacts(
        name=name,
        uid="u",
        hostname=name,
        ready=True,
        unschedulable=False,
        control_plane=control_plane,
        addresses=(address, name),
        taints=taints,
        internal_ips=(address,),
        roles=roles,
    )


CP1 = make_node("cp1", "10.0.0.1", control_plane=True, taints=TAINT)
W1 = make_node("w1", "10.0.0.2")
NODES = (CP1, W1)


def make_entry(name: str, address: str | None, *roles: Role) -> HostEntry:
    return HostEntry(name, address, frozenset(roles), origin="h:1")


def collect_errors(*entries: HostEntry, nodes: tuple[NodeFacts, ...] | None = NODES) -> str:
    with pytest.raises(ConfigError) as error:
        match_hosts_to_nodes(entries, nodes)
    return "\n".join(error.value.problems)


def test_nodes_alone_give_names_addresses_and_roles() -> None:
    matched = match_hosts_to_nodes(convert_nodes_to_entries(NODES), NODES)
    assert [(h.name, h.address, h.roles) for h in matched.hosts] == [
        ("cp1", "10.0.0.1", CP),
        ("w1", "10.0.0.2", WORKER),
    ]
    assert [(h.etcd, h.apiserver) for h in matched.hosts] == [(True, True), (False, False)]
    assert (matched.notes, matched.unlisted) == ((), ())


def test_a_node_without_an_internal_address_gets_its_external_one() -> None:
    bare = NodeFacts("n", "u", "n", True, False, True, addresses=("n", "203.0.113.1"))
    assert [entry.address for entry in convert_nodes_to_entries((bare,))] == ["203.0.113.1"]


@pytest.mark.parametrize(
    ("facts", "roles"),
    [
        (W1, WORKER),
        (CP1, CP),
        (make_node("a", "10.0.0.3", control_plane=True), CP | WORKER),
        (make_node("a", "10.0.0.3", control_plane=True, taints=(Taint("x", "PreferNoSchedule"),)), CP | WORKER),
        (make_node("a", "10.0.0.3", taints=(Taint("CriticalAddonsOnly", "NoExecute"),), roles=("etcd",)), CP),
        (make_node("a", "10.0.0.3", taints=(Taint("dedicated", "NoSchedule"),)), WORKER),
        (make_node("a", "10.0.0.3", taints=TAINT, roles=("master",)), CP),
        (make_node("a", "10.0.0.3", taints=TAINT, roles=("controlplane",)), CP),
    ],
)
def test_roles_are_inferred_from_labels_and_taints(facts: NodeFacts, roles: frozenset[Role]) -> None:
    assert infer_node_roles(facts) == roles


def test_a_listed_host_is_a_node_by_name_or_by_address() -> None:
    matched = match_hosts_to_nodes((make_entry("cp1", "192.0.2.1"), make_entry("other", "10.0.0.2")), NODES)
    first, second = matched.hosts
    assert (first.address, first.roles) == ("192.0.2.1", CP)
    assert first.notes == ("Its InternalIP in the API is 10.0.0.1.",)
    assert (second.name, second.roles, second.notes) == ("other", WORKER, ("Node w1.",))


def test_unmatched_host_error_lists_the_nodes() -> None:
    errors = collect_errors(make_entry("cp1", "10.0.0.1"), make_entry("x", "10.9.9.9"))
    assert errors.startswith("h:1: host `x`: no node of the cluster has its name or address")
    assert "cp1 10.0.0.1, w1 10.0.0.2" in errors
    assert "group=bystanders" in errors


def test_unmatched_host_with_a_group_is_kept_with_a_note() -> None:
    matched = match_hosts_to_nodes((make_entry("cp1", "10.0.0.1"), make_entry("x", "10.9.9.9", Role.WORKER)), NODES)
    assert matched.hosts[1].roles == WORKER
    assert any("x: no node of the cluster" in note for note in matched.notes)


def test_name_and_address_of_different_nodes_is_an_error() -> None:
    assert "10.0.0.2 belongs to node w1" in collect_errors(make_entry("cp1", "10.0.0.2"))


def test_two_hosts_matching_one_node_is_an_error() -> None:
    errors = collect_errors(make_entry("cp1", "192.0.2.1"), make_entry("again", "10.0.0.1"))
    assert "host `again`: matches node cp1, as does `cp1`" in errors


def test_bystander_that_is_a_node_is_an_error() -> None:
    errors = collect_errors(make_entry("cp1", "10.0.0.1"), make_entry("w1", "10.0.0.2", Role.BYSTANDER))
    assert "is node w1 of this cluster, so it cannot be a bystander" in errors


def test_unlisted_nodes_are_reported() -> None:
    second = make_node("cp2", "10.0.0.4", control_plane=True)
    matched = match_hosts_to_nodes((make_entry("cp1", "10.0.0.1"),), (*NODES, second))
    assert [host.name for host in matched.unlisted] == ["w1", "cp2"]
    assert matched.notes == (
        "node w1 (10.0.0.2) is not in the host list: it will carry no load",
        "node cp2 (10.0.0.4) is not in the host list: its etcd will not be monitored",
    )


def test_control_plane_role_from_the_api_is_always_added() -> None:
    matched = match_hosts_to_nodes((make_entry("cp1", "10.0.0.1", Role.WORKER), make_entry("w1", "10.0.0.2")), NODES)
    assert matched.hosts[0].roles == CP | WORKER
    assert "cp1 is a control-plane node according to the API, but not in h:1" in matched.notes


def test_i4_roles_are_required_when_the_api_is_unavailable() -> None:
    errors = collect_errors(make_entry("a", "10.0.0.1"), nodes=None)
    assert "it has no group" in errors
    assert "no control-plane host found" in collect_errors(make_entry("a", "10.0.0.1", Role.WORKER), nodes=None)


def test_a_named_host_gets_the_names_and_addresses_of_its_node_as_candidates() -> None:
    (host,) = match_hosts_to_nodes((HostEntry("c", None, CP, raw_address="cp1"),), (CP1,)).hosts
    assert (host.address, host.candidates) == ("10.0.0.1", ("cp1", "c", "10.0.0.1"))


def test_hosts_of_no_known_group_are_left_out_with_their_names() -> None:
    entries = (make_entry("cp1", "10.0.0.1", Role.CONTROL_PLANE), make_entry("lb", None))
    matched = match_hosts_to_nodes(entries, None, keep_all=False)
    assert [host.name for host in matched.hosts] == ["cp1"]
    assert matched.notes == ("left out: lb, which is in no recognised group",)


def test_node_names_from_the_api_are_validated() -> None:
    evil = make_node("{{ x }}", "10.0.0.1", control_plane=True)
    assert "its name is a Jinja template" in collect_errors(*convert_nodes_to_entries((evil,)), nodes=(evil,))


def test_rke2_and_k3s_label_the_nodes_that_carry_an_etcd() -> None:
    split = (
        make_node("cp", "10.0.0.1", control_plane=True, taints=TAINT, roles=("control-plane",)),
        make_node("e", "10.0.0.2", taints=TAINT, roles=("etcd",)),
    )
    hosts = match_hosts_to_nodes(convert_nodes_to_entries(split), split, Distro.RKE2).hosts
    assert [(h.etcd, h.apiserver, h.roles) for h in hosts] == [(False, True, CP), (True, False, CP)]


def test_an_etcd_outside_of_the_cluster_is_watched_and_never_loaded() -> None:
    etcd = HostEntry("etcd1", "10.0.0.9", etcd=True, origin="i")
    matched = match_hosts_to_nodes((make_entry("cp1", "10.0.0.1", Role.CONTROL_PLANE), etcd), (CP1,))
    assert [(h.roles, h.etcd) for h in matched.hosts] == [(CP, False), (frozenset({Role.ETCD}), True)]
    assert matched.notes == ()


KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA=="
HOST = DraftHost("cp1", "192.0.2.1", CP)


def apply_known_hosts(text: str) -> DraftHost:
    return add_known_host_key(HOST, (KnownHostsFile("~/k", text),))


def test_known_hosts_file_with_the_address_is_referenced() -> None:
    assert apply_known_hosts(f"192.0.2.1 {KEY}\n").variables == {"stressor_known_hosts": "~/k"}


def test_known_hosts_entry_must_match_the_port() -> None:
    host = DraftHost("cp1", "192.0.2.1", CP, variables={"ansible_port": 2222})
    assert not is_trusted(add_known_host_key(host, (KnownHostsFile("~/k", f"192.0.2.1 {KEY}\n"),)))
    assert is_trusted(add_known_host_key(host, (KnownHostsFile("~/k", f"[192.0.2.1]:2222 {KEY}\n"),)))


def test_a_file_that_knows_the_name_gives_fingerprints() -> None:
    host = apply_known_hosts(f"cp1 {KEY}\n")
    (print_,) = host.variables.values()
    assert str(print_).startswith("SHA256:")
    assert host.notes == ("Host key copied from ~/k, entry cp1.",)


@pytest.mark.parametrize(
    "text",
    [
        "",
        f"192.0.2.9 {KEY}\n",
        f"[192.0.2.1]:2222 {KEY}\n",
        f"192.0.2.1 {KEY}\n@revoked * {KEY}\n",
        f"cp1 {KEY}\n@revoked cp1 {KEY}\n",
    ],
)
def test_unrelated_or_revoked_entries_are_not_trusted(text: str) -> None:
    assert apply_known_hosts(text) == HOST
    assert not is_trusted(apply_known_hosts(text))


def test_explicit_host_key_is_kept() -> None:
    pinned = DraftHost("cp1", "192.0.2.1", CP, variables={"stressor_host_key": KEY})
    assert add_known_host_key(pinned, (KnownHostsFile("~/k", f"192.0.2.1 {KEY}\n"),)) == pinned
