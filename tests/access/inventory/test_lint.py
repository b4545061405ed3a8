"""Variables that are misspelled or misplaced are refused; unrelated ones are left alone."""

import json

import pytest

from stressor.access.inventory.loader import read_foreign_groups, read_inventory
from stressor.access.ssh.command import ProcessResult
from stressor.base.errors import ConfigError
from stressor.load.init.hosts import parse_hosts

YAML = """\
all:
  vars: {stressor_cluster: lab, %(all)s}
control_plane:
  vars: {%(group)s}
  hosts:
    %(name)s: {ansible_host: 192.0.2.1, %(host)s}
bystanders:
  vars: {%(empty_group)s}
"""
INI = "[all:vars]\nstressor_cluster=lab\n%s\n[control_plane]\nn1 ansible_host=192.0.2.1\n"


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def format_yaml(**parts):
    return YAML % ({"all": "", "group": "", "host": "", "empty_group": "", "name": "n1"} | parts)


def load_files(folder, files, **listed):
    """The first file is the inventory. A stand-in for Ansible lists n1 with `listed`."""
    write_files(folder, files)
    variables = {"ansible_host": "192.0.2.1", "stressor_cluster": "lab", **listed}
    listing = {"control_plane": {"hosts": ["n1"]}, "_meta": {"hostvars": {"n1": variables}}}
    answer = ProcessResult(0, json.dumps(listing).encode(), b"")
    return read_inventory(folder / next(iter(files)), lambda *_: answer, folder)


@pytest.mark.parametrize("level", ["all", "group", "host", "empty_group"])
@pytest.mark.parametrize("name", ["Protected", "PROTECTED", "portected", "protekted", "protect", "is_protected"])
def test_i11_misspelled_protection_is_refused_at_every_level(tmp_path, level, name):
    with pytest.raises(ConfigError) as error:
        load_files(tmp_path, {"inv.yaml": format_yaml(**{level: f"{name}: true"})})
    (message,) = error.value.problems
    assert message.endswith(f"unknown variable `{name}` (did you mean `protected`?)")


@pytest.mark.parametrize("file", ["group_vars/all.yml", "group_vars/all/x", "host_vars/n1.yml"])
@pytest.mark.parametrize(
    ("name", "intended"),
    [
        ("Protected", "protected"),
        ("Disposable", "disposable"),
        ("STRESSOR_CLUSTER_UID", "stressor_cluster_uid"),
        ("stressor-context", "stressor_context"),
        ("etcdMetricsUrl", "etcd_metrics_url"),
        ("Ansible_User", "ansible_user"),
    ],
)
def test_i11_misspelled_variable_in_a_vars_file_is_refused(tmp_path, file, name, intended):
    with pytest.raises(ConfigError, match=f"{file}:2: unknown variable `{name}`.*`{intended}`"):
        load_files(tmp_path, {"inv.yaml": format_yaml(), file: f"ntp: pool\n{name}: true\n"})


def test_i11_misspelling_that_only_ansible_can_see_is_refused(tmp_path):
    with pytest.raises(ConfigError, match="host `n1`: unknown variable `Protected`"):
        load_files(tmp_path, {"inv.ini": INI % ""}, Protected=True)


@pytest.mark.parametrize(
    "files",
    [
        {"inv.ini": INI % "[bystanders]\n[bystanders:vars]\nprotected=true"},
        {"inv.yaml": format_yaml(all="stressor: {protected: true}")},
        {"inv.yaml": format_yaml(), "group_vars/All.yml": "protected: true"},
        {"inv.yaml": format_yaml(), "group_vars/prod.yml": "protected: true"},
        {"inv.yaml": format_yaml(), "group_vars/all.ini": "protected=true"},
        {"inv.yaml": format_yaml(), "group_vars/all.yml": "all: {vars: {protected: true}}"},
        {"inv.yaml": format_yaml(), "host_vars/n9.yml": "Protected: yes"},
    ],
    ids=lambda files: list(files)[-1],
)
def test_i11_protection_that_has_no_effect_is_refused(tmp_path, files):
    with pytest.raises(ConfigError, match=rf"{list(files)[-1]}:\d+: `.rotected` has no effect"):
        load_files(tmp_path, files)


@pytest.mark.parametrize("value", ["", "maybe", "[true]", "2", "'true # prod'"])
def test_i11_protection_that_is_no_boolean_is_refused(tmp_path, value):
    with pytest.raises(ConfigError, match=r"`protected`: .*(true or false|has no value)"):
        load_files(tmp_path, {"inv.yaml": format_yaml(all=f"protected: {value}")})


@pytest.mark.parametrize("parts", [{"all": "Protected: true"}, {"group": "protected: true"}])
def test_i11_init_does_not_drop_protection(tmp_path, parts):
    write_files(tmp_path, {"inv.yaml": format_yaml(**parts)})
    with pytest.raises(ConfigError, match="has no effect here"):
        read_foreign_groups(tmp_path / "inv.yaml", None)


def test_inventories_may_share_group_vars(tmp_path):
    files = {"staging.ini": INI % "", "prod.ini": "[prod]\n", "group_vars/prod": "protected: true"}
    assert not load_files(tmp_path, files).hosts[0].protected


def test_default_for_all_may_be_overridden(tmp_path):
    files = {"inv.ini": INI % "protected=true", "group_vars/control_plane": "protected: false"}
    assert not load_files(tmp_path, files, protected=False).hosts[0].protected


def test_unrelated_variables_are_accepted(tmp_path):
    variables = (
        "protected_mode: true, projected: true, protection: strict, stressors: [cpu], "
        "etcd_metrics_port: 2381, etcd_events_data_dir: /x, ansible_python_interpreter: python3, "
        "branch: {protected: true}, token: !vault abc, ansible_scp_extra_args: -O"
    )
    files = {"inv.yaml": format_yaml(all=variables), "group_vars/all.yml": f"{{{variables}}}"}
    files["host_vars/n1.yml"] = "ansible_users: [ops]"
    assert load_files(tmp_path, files).cluster == "lab"


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("ansible_user=ops # our login", "`ansible_user`: `ops # our login` is not a user name"),
        ("scratch_dir=/scratch ; fast", "`scratch_dir`: `/scratch ; fast` is not a valid value"),
    ],
)
def test_comment_in_an_ini_vars_value_is_refused(tmp_path, line, message):
    with pytest.raises(ConfigError, match=f"inv.ini:3: {message}: in a :vars section a comment"):
        load_files(tmp_path, {"inv.ini": INI % line})


def test_mistakes_of_an_ini_inventory_are_reported_together_and_once(tmp_path):
    lines = "ansible_become=yes # sudo\nstressor_contxt=lab"
    listed = {"ansible_become": "yes # sudo", "stressor_contxt": "lab", "ansible_port": 220022}
    with pytest.raises(ConfigError) as caught:
        load_files(tmp_path, {"inv.ini": INI % lines}, **listed)
    for problem, name in zip(caught.value.problems, ("ansible_port", "ansible_become", "stressor_contxt"), strict=True):
        assert name in problem


def test_comment_that_ansible_drops_is_accepted(tmp_path):
    lines = 'ansible_port=22 # ssh\nansible_user="ops" # ours\nstressor_bystanders_none=ticket #7'
    inventory = load_files(tmp_path, {"inv.ini": INI % lines}, ansible_user="CORP\\ops team")
    assert inventory.hosts[0].routes[0].user == "CORP\\ops team"


def test_ini_inventory_with_a_byte_order_mark_is_refused_by_name(tmp_path):
    with pytest.raises(ConfigError, match=r"inv\.ini:1: has a byte order mark"):
        load_files(tmp_path, {"inv.ini": "\ufeff" + INI % ""})


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("```yaml\nall:\n```", "line 1 is a Markdown code fence"),
        ("all:\n  a:\xa0b\n  c: d\n", "line 2 has a no-break space"),
        ("all:\n  a:\xa0b\n  # note\n\n  c: d\n", r":2: .*U\+00A0\) in column 5"),
        ("all:\n  a: 'x\xa0y'  # x\xa0y\n  b: c: d\n", ":3: not valid YAML: mapping values"),
        ("all:\n  vars:\n\xa0\xa0\xa0\xa0protected: true\n", r":3: .*U\+00A0\) in column 1"),
        ("all:\n  vars:\n    protected:\u202ftrue\n", r":3: .*U\+202F\) in column 15"),
        ("all:\n\tvars:\n", "line 2 is indented with a tab"),
    ],
)
def test_syntax_error_names_a_cause_that_is_hard_to_see(tmp_path, text, hint):
    with pytest.raises(ConfigError, match=hint):
        load_files(tmp_path, {"inv.yaml": text})


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_host_list_keeps_every_host_with_any_line_ending(end):
    text = end.join(("n1 192.0.2.1", "# workers", "n2 192.0.2.2"))
    assert [host.origin for host in parse_hosts("f", text)] == ["f:1", "f:3"]


@pytest.mark.parametrize("name", ["=1+1", "+n1", "-n1", "@n1"])
def test_host_name_that_is_a_formula_is_refused(tmp_path, name):
    with pytest.raises(ConfigError, match=r"inv.yaml:6: host name .* read as a formula"):
        load_files(tmp_path, {"inv.yaml": format_yaml(name=f"'{name}'")})
    with pytest.raises(ConfigError, match="hosts:1: "):
        parse_hosts("hosts", f"{name} 192.0.2.1")


@pytest.mark.parametrize("name", ["web-1", "_db", "n1@rack+2", "1st.example.org"])
def test_other_host_names_still_load(tmp_path, name):
    assert load_files(tmp_path, {"inv.yaml": format_yaml(name=name)}).hosts[0].name == name


def test_another_tools_protection_flag_is_accepted_when_false(tmp_path):
    """Proxmox and Hetzner call their deletion lock `protection`."""
    inventory = load_files(tmp_path, {"inv.yaml": format_yaml(host="protection: false")})
    assert not inventory.hosts[0].protected
