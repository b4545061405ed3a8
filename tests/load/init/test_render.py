"""A rendered draft loads back unchanged, whatever its names are, and marks its guesses."""

from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.access.config.settings import KEY_NAMES, ConfigFile, ConfigLayer, read_config_file
from stressor.access.config.values import INLINE_COMMENT
from stressor.access.config.yaml_loader import parse_yaml
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Inventory, Role
from stressor.load.init.distros import detect_distro_from_versions
from stressor.load.init.hosts import validate_host_name
from stressor.load.init.matching import DraftHost, derive_cluster_name, parse_as_variables
from stressor.load.init.render import (
    InventoryDraft,
    format_yaml_value,
    render_comment,
    render_inventory,
    render_settings,
    validate_draft,
)
from stressor.safety.etcd.model.readings import Distro

UID = "3f2a9c1e-0000-4000-8000-000000000001"
CP = frozenset({Role.CONTROL_PLANE})
BOTH = frozenset({Role.CONTROL_PLANE, Role.WORKER})
WORKER = frozenset({Role.WORKER})
HOSTILE = (
    "yes", "No", "null", "~", "1e3", "0x1f", "0o17", "1.5", ".inf", "2001-01-01", "12:30:45", "=",
    "-", "- a", "? a", "a: b", "a #b", "#a", "&a", "*a", "!a", "!!int", "%a", "@a", "`a", "|", ">",
    "{a}", "'", '"', "\\", "a\\nb", "true", "on", "ünï", "名前", "😀", "...", "---", "_1", "1_000",
)  # fmt: skip


def make_control_plane_host(name: str = "cp1", address: str = "192.0.2.1", /, **variables: object) -> DraftHost:
    return DraftHost(name, address, CP, etcd=True, apiserver=True, variables=variables)


def make_draft(*hosts: DraftHost, **changes: object) -> InventoryDraft:
    return replace(InventoryDraft("c", hosts or (make_control_plane_host(),)), **changes)  # type: ignore[arg-type]


def load_draft(sample: InventoryDraft) -> Inventory:
    return validate_draft(sample, render_inventory(sample), Path("/d"))


def flatten_inventory(sample: InventoryDraft) -> str:
    """Render the inventory on one line, without comment markers."""
    return " ".join(render_inventory(sample).replace("#", " ").split())


def test_rendered_draft_loads_back_with_the_same_values() -> None:
    sample = make_draft(
        make_control_plane_host(ansible_user="ops", ansible_port=2222, ansible_become=True),
        DraftHost("w1", "192.0.2.2", WORKER),
        DraftHost("both", "2001:db8::1", BOTH, apiserver=True),
        DraftHost("m", "198.51.100.1", frozenset({Role.BYSTANDER})),
        distro=Distro.RKE2,
        kubeconfig="/k",
        context="ctx",
        uid=UID,
    )
    inventory = load_draft(sample)
    assert [(host.name, host.roles) for host in inventory.hosts] == [
        ("cp1", CP),
        ("both", BOTH),
        ("w1", WORKER),
        ("m", frozenset({Role.BYSTANDER})),
    ]
    first = inventory.get_host("cp1")
    (route,) = first.routes
    assert (route.address, route.port, route.user, first.become) == ("192.0.2.1", 2222, "ops", True)
    assert first.apiserver_url == "https://192.0.2.1:6443"
    assert inventory.get_host("both").apiserver_url == "https://[2001:db8::1]:6443"
    assert inventory.get_host("w1").apiserver_url is None
    assert (inventory.kubeconfig_path, inventory.context, inventory.cluster_uid) == ("/k", "ctx", UID)


@pytest.mark.parametrize(
    ("distro", "folder"),
    [
        (Distro.KUBEADM, "/var/lib/etcd"),
        (Distro.RKE2, "/var/lib/rancher/rke2/server/db/etcd"),
        (Distro.K3S, "/var/lib/rancher/k3s/server/db/etcd"),
    ],
)
def test_distro_defaults_are_marked_as_guesses(distro: Distro, folder: str) -> None:
    sample = make_draft(distro=distro, distro_reason="kubelet v1")
    host = load_draft(sample).get_host("cp1")
    assert (host.etcd_data_dir, host.etcd_metrics_url) == (folder, "http://127.0.0.1:2381/metrics")
    expected = f"Guessed from the etcd defaults of {distro} (kubelet v1), as seen from the host."
    assert f"{expected} Preflight verifies them." in flatten_inventory(sample)


def test_i4_unknown_distro_gets_no_kubeadm_defaults() -> None:
    sample = make_draft(distro_reason="no node was seen")
    host = load_draft(sample).get_host("cp1")
    assert (host.etcd_data_dir, host.etcd_metrics_url) == (None, None)
    assert "etcd location unknown: no node was seen." in render_inventory(sample)


def test_etcd_guess_applies_only_to_hosts_with_etcd() -> None:
    sample = make_draft(
        make_control_plane_host(), replace(make_control_plane_host("cp2", "192.0.2.2"), etcd=False), distro=Distro.K3S
    )
    inventory = load_draft(sample)
    assert inventory.get_host("cp1").etcd_data_dir == "/var/lib/rancher/k3s/server/db/etcd"
    assert inventory.get_host("cp2").etcd_data_dir is None


def test_explicit_etcd_variables_are_not_replaced_by_guesses() -> None:
    variables = {"etcd_data_dir": "/data", "etcd_metrics_url": "http://127.0.0.1:9/metrics"}
    sample = make_draft(make_control_plane_host(**variables), distro=Distro.KUBEADM)
    host = load_draft(sample).get_host("cp1")
    assert (host.etcd_data_dir, host.etcd_metrics_url) == tuple(variables.values())
    assert "Guessed" not in render_inventory(sample)


def test_bystander_question_stays_open_until_answered() -> None:
    text = render_inventory(make_draft())
    assert "# QUESTION" in text
    assert "    # example: stressor_bystanders_none:" in text
    assert load_draft(make_draft()).bystanders_none_reason is None
    answered = make_draft(cluster_variables={"stressor_bystanders_none": "its own: disks"})
    assert load_draft(answered).bystanders_none_reason == "its own: disks"
    assert "QUESTION" not in render_inventory(answered)


def test_recover_unattended_is_carried_over() -> None:
    assert not load_draft(make_draft()).recover_unattended
    assert load_draft(make_draft(cluster_variables={"stressor_recover_unattended": True})).recover_unattended


def test_labels_are_carried_over():
    draft = make_draft(cluster_variables={"stressor_pod_labels": {"sidecar.istio.io/inject": "false"}})
    (entry,) = load_draft(draft).object_metadata
    assert (entry.kind, entry.key, entry.value) == ("Pod", "sidecar.istio.io/inject", "false")


def test_an_external_etcd_host_does_not_answer_the_bystander_question() -> None:
    outside = DraftHost("etcd1", "192.0.2.9", frozenset({Role.ETCD}), etcd=True)
    sample = make_draft(replace(make_control_plane_host(), etcd=False), outside, distro=Distro.KUBEADM)
    assert sample.needs_bystander_answer
    assert load_draft(sample).get_host("etcd1").etcd_data_dir == "/var/lib/etcd"
    assert load_draft(sample).get_host("cp1").etcd_data_dir is None


def test_i4_a_cluster_that_is_not_pinned_says_why_and_what_to_type() -> None:
    sample = make_draft(uid_problem="the API gave no answer (time-out)")
    text = render_inventory(sample)
    assert load_draft(sample).cluster_uid is None
    assert "    # The cluster is not pinned: the API gave no answer (time-out).\n" in text
    assert "    # kubectl get ns kube-system -o jsonpath={.metadata.uid}\n" in text


def test_variables_common_to_all_hosts_are_written_once() -> None:
    login = {"ansible_user": "ops", "ansible_port": 2222}
    sample = make_draft(make_control_plane_host(**login), make_control_plane_host("cp2", "192.0.2.2", **login))
    assert render_inventory(sample).count("ansible_user: ops\n") == 1
    assert {host.routes[0].user for host in load_draft(sample).hosts} == {"ops"}
    apart = make_draft(
        make_control_plane_host(**login), make_control_plane_host("cp2", "192.0.2.2"), login={"ansible_user": "root"}
    )
    assert [host.routes[0].user for host in load_draft(apart).hosts] == ["ops", "root"]
    assert [host.routes[0].port for host in load_draft(apart).hosts] == [2222, 22]


def test_examples_are_comments_that_hold_valid_yaml() -> None:
    for text in (render_inventory(make_draft()), render_settings(make_draft())):
        parse_yaml("t", text)
        samples = [line for line in text.splitlines() if "# example: " in line]
        assert samples
        for line in samples:
            # Removing the prefix must leave valid YAML.
            parse_yaml("t", line.strip().removeprefix("# example: "))


@pytest.mark.parametrize("name", ["stressor_routes", "stressor_jumps", "stressor_fence", "stressor_hypervisor"])
def test_host_variable_example_loads_when_uncommented(name: str) -> None:
    text = render_inventory(make_draft())
    (line,) = [candidate for candidate in text.splitlines() if candidate.startswith(f"# example: {name}:")]
    written = line.removeprefix("# example: ")
    filled = text.replace("      ansible_host:", f"      {written}\n      ansible_host:")
    host = validate_draft(make_draft(), filled, Path("/d")).get_host("cp1")
    assert (len(host.routes) > 1, host.routes[0].jumps, host.fence, host.hypervisor) != (False, (), (), None)


def test_the_settings_name_the_inventory_and_nothing_else(tmp_path: Path) -> None:
    path = tmp_path / "stressor.yaml"
    path.write_text(render_settings(make_draft()))
    file = ConfigFile(ConfigLayer.PROJECT, path, exists=True)
    (setting,) = read_config_file(file, {}).items()
    assert (setting[0], setting[1].value) == ("inventory", str(tmp_path / "inventory.yaml"))


def test_every_setting_has_an_example_that_loads(tmp_path: Path) -> None:
    path = tmp_path / "stressor.yaml"
    path.write_text(render_settings(make_draft(distro=Distro.RKE2)).replace("# example: ", ""))
    given = read_config_file(ConfigFile(ConfigLayer.PROJECT, path, exists=True), {})
    assert sorted(given) == sorted(KEY_NAMES)
    assert given["election_timeout"].value == 5.0
    assert "# example: election_timeout: 1s\n" in render_settings(make_draft())


@pytest.mark.parametrize("word", HOSTILE)
def test_yaml_lookalike_strings_stay_strings(word: str) -> None:
    assert parse_yaml("t", f"{format_yaml_value(word)}: [{format_yaml_value(word)}]").data == {word: [word]}


@given(st.text(), st.text())
@pytest.mark.slow
def test_any_text_round_trips_through_yaml(key: str, value: str) -> None:
    written = f"{format_yaml_value(f'k{key}')}: {{v: [{format_yaml_value(value)}, 1, true]}}"
    assert parse_yaml("t", written).data == {f"k{key}": {"v": [value, 1, True]}}


@given(st.text())
def test_a_comment_never_becomes_a_line(text: str) -> None:
    lines = "\n".join(render_comment(text, 2))
    assert parse_yaml("t", f"a: 1\n{lines}\nb: 2\n").data == {"a": 1, "b": 2}


names = st.one_of(st.sampled_from(HOSTILE), st.text(min_size=1, max_size=30)).filter(
    lambda name: validate_host_name(name) is None
)
texts = st.one_of(st.sampled_from(HOSTILE), st.text(min_size=1)).filter(
    lambda word: word.strip() == word and not any(sign in word for sign in ("{{", "{%", "{#"))
)


@settings(deadline=None)
@given(
    hosts=st.lists(names, min_size=1, max_size=4, unique=True),
    user=texts.filter(lambda word: word.isprintable() and not INLINE_COMMENT.search(word)),
    context=texts,
    fence=st.lists(texts, min_size=1),
    notes=st.lists(st.text(), max_size=2),
)
@pytest.mark.slow
def test_any_host_list_round_trips(
    hosts: list[str], user: str, context: str, fence: list[str], notes: list[str]
) -> None:
    sample = make_draft(
        *(
            replace(
                make_control_plane_host(name, f"192.0.2.{number}", ansible_user=user, stressor_fence=fence),
                roles=BOTH if number % 2 else WORKER,
                notes=tuple(notes),
            )
            for number, name in enumerate(hosts, start=1)
        ),
        context=context,
        sources=tuple(notes),
        omissions=tuple(notes),
        uid_problem="".join(notes),
        distro=Distro.KUBEADM,
        unlisted=(DraftHost("".join(notes), "", CP),),
    )
    inventory = load_draft(sample)
    assert inventory.context == context
    logins = {host.name: (host.routes[0].address, host.routes[0].user) for host in inventory.hosts}
    assert logins == {name: (f"192.0.2.{n}", user) for n, name in enumerate(hosts, start=1)}
    assert {host.fence for host in inventory.hosts} == {tuple(fence)}


def test_draft_with_duplicate_addresses_fails_validation() -> None:
    twice = make_draft(make_control_plane_host(), make_control_plane_host("cp2"))
    with pytest.raises(ConfigError, match=r"\(draft, not written\):\d+: hosts `cp1` and"):
        load_draft(twice)


@pytest.mark.parametrize(
    ("versions", "expected"),
    [
        (["v1.34.4"], Distro.KUBEADM),
        (["v1.34.4+rke2r1", "v1.34.3+rke2r2"], Distro.RKE2),
        (["v1.34.4+k3s1"], Distro.K3S),
        (["v1.34.4", "v1.34.4+k3s1"], None),
        (["v1.34.4-eks-1a2b3c"], None),
        (["v1.27.0+1a2b3c4"], None),
        (["", "v1.34.4"], None),
        ([], None),
    ],
)
def test_distro_is_detected_from_kubelet_versions(versions: list[str], expected: Distro | None) -> None:
    assert detect_distro_from_versions(versions) is expected


@pytest.mark.parametrize(
    ("kubeconfig_name", "name"),
    [
        ("staging-1", "staging-1"),
        ("Prod_EU/1", "prod-eu-1"),
        ("default", "default-3f2a9c1e"),
        ("kubernetes", "kubernetes-3f2a9c1e"),
        ("x" * 80, "x" * 54 + "-3f2a9c1e"),
        ("." + "a" * 53 + "-" + "b" * 10, "a" * 53 + "-3f2a9c1e"),
    ],
)
def test_cluster_name_is_sanitised_for_use_as_a_file_name(kubeconfig_name: str, name: str) -> None:
    derived, _ = derive_cluster_name(kubeconfig_name, UID)
    assert derived == name
    assert parse_as_variables((("x", "stressor_cluster", derived),)) == {"stressor_cluster": name}


@pytest.mark.parametrize("kubeconfig_name", ["default", "___", None])
def test_unusable_cluster_name_requires_the_cluster_option(kubeconfig_name: str | None) -> None:
    with pytest.raises(ConfigError, match="--cluster NAME"):
        derive_cluster_name(kubeconfig_name, None)


def test_invalid_option_value_is_reported_with_its_option() -> None:
    with pytest.raises(ConfigError) as error:
        parse_as_variables((("--user", "ansible_user", "{{ u }}"), ("--key", "ansible_port", "x")))
    assert [message.split(":")[0] for message in error.value.problems] == ["--user", "--key"]
    with pytest.raises(ConfigError, match="begins or ends with a space"):
        parse_as_variables((("context", "stressor_context", " c"),))
