"""`stressor init` records the bystanders from its options or its question. The API and the hosts are imitated."""

import json
import os
import pty
import re
import shlex
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.access.ssh import connect
from stressor.access.ssh.base import UnreachableReason
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Role
from stressor.load.init import cli, question
from stressor.load.init.inventory_file import replace_inventory
from stressor.measure.probe.planning import find_read_only_reason
from stressor.safety.cluster.checks import check_bystanders
from stressor.safety.storage.isolation import check_bystanders_declared
from tests.load.init.test_survey import MEMBER, SSH_CONFIG, FakeRemote, site  # noqa: F401 - `site` is a fixture
from tests.support.inventories import load_inventory

INVENTORY = Path("inventory.yaml")
MGMT_ADDRESS = "198.51.100.11"
END_OF_INPUT = "\x04"


@pytest.fixture(autouse=True)
def hosts(site, monkeypatch):  # noqa: F811
    config = f"{SSH_CONFIG}Host mgmt1\n  HostName {MGMT_ADDRESS}\n  User admin\n"
    site.write_ssh_files(config, "192.0.2.1", "192.0.2.2", MGMT_ADDRESS, "198.51.100.12")
    site.discoveries["mgmt1"] = MEMBER
    monkeypatch.chdir(site.workspace.path)
    monkeypatch.delenv("STRESSOR_INVENTORY", raising=False)
    for name, value in site.workspace.env.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(cli, "_connect_to_api", site.workspace.open_api)
    monkeypatch.setattr(connect, "connect_with_fallback", lambda host: FakeRemote(host, site))
    return site


def run_init(*args):
    return CliRunner().invoke(cli.init, args, catch_exceptions=False)


def update_inventory(*args):
    return run_init("--inventory", str(INVENTORY), *args)


@pytest.fixture
def run_at_terminal(monkeypatch, capsys):
    """Return a function that runs init with `typed` waiting in a terminal, and returns the output."""
    primary, secondary = pty.openpty()

    def run(typed, *args, env=None, is_stdout_terminal=True):
        monkeypatch.setenv("CI", (env or {}).get("CI", ""))
        monkeypatch.setattr(question, "ANSWER_TIMEOUT_S", 0.3)
        monkeypatch.setattr(sys, "stdin", terminal)
        monkeypatch.setattr(sys.stdout, "isatty", lambda: is_stdout_terminal)
        os.write(primary, typed.encode())
        cli.init.main(args, "init", standalone_mode=False)
        return "".join(capsys.readouterr())

    with open(primary, "rb"), open(secondary) as terminal:
        yield run


@pytest.mark.parametrize("reason", ["own disks", 'ticket #42: "own" SAN, Zürich', "true"])
def test_reason_is_stored_as_typed_and_lets_the_probe_write(reason):
    result = run_init("--no-bystanders", reason)
    inventory = load_inventory(INVENTORY)
    assert (inventory.bystanders_none_reason, find_read_only_reason(inventory)) == (reason, "")
    assert "QUESTION" not in INVENTORY.read_text()
    assert "no bystanders declared" not in result.output


@pytest.mark.parametrize("is_existing", [False, True])
@pytest.mark.slow
def test_named_bystanders_are_logged_in_to_and_their_etcd_is_discovered(hosts, is_existing):
    options = ("--bystander", "mgmt1", "--bystander", "store=root@198.51.100.12")
    if is_existing:
        run_init()
    result = update_inventory(*options) if is_existing else run_init(*options)
    inventory = load_inventory(INVENTORY)
    member, other = inventory.get_host("mgmt1"), inventory.get_host("store")
    assert (member.roles, member.etcd_metrics_url) == ({Role.BYSTANDER}, MEMBER.metrics_url)
    assert (other.etcd_metrics_url, bool(other.no_etcd_reason), other.routes[0].user) == (None, True, "root")
    assert MGMT_ADDRESS in hosts.logins
    assert "BYSTANDER store: logged in, but no etcd runs there" in result.stdout


@pytest.mark.slow
def test_offline_bystander_gets_no_login_and_no_guessed_etcd(hosts):
    run_init()
    hosts.logins.clear()
    update_inventory("--offline", "--bystander", "mgmt1")
    member = load_inventory(INVENTORY).get_host("mgmt1")
    assert (hosts.logins, member.etcd_metrics_url, member.no_etcd_reason) == ([], None, None)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--bystander", "mgmt1", "--no-bystanders", "x"), "contradict"),
        (("--no-bystanders", " "), "is empty"),
        (("--no-bystanders", "REASON"), "placeholder"),
        (("--no-bystanders", "a\nprotected: false"), r"'a\\nprotected: false' contains a line break"),
        (("--no-bystanders", "see {{ ticket }}"), "Jinja"),
        (("--no-bystanders", "[a, b]"), "YAML syntax"),
        (("--no-bystanders", "--offline"), "an option"),
        (("--bystander", ""), "the host is empty"),
        (("--bystander", "mgmt1 mgmt2"), "contains a space"),
        (("--bystander", "w1"), "node w1 of this cluster"),
        (("--bystander", "other=203.0.113.1"), "node cp1 of this cluster"),
        (("--bystander", f"mgmt1,{MGMT_ADDRESS}"), "already in the inventory, as mgmt1"),
        (("--bystander", "typo.invalid"), "DNS cannot resolve"),
        (("--bystander", "198.51.100.99"), "no trusted host key"),
        (("--bystander", "198.51.100.12"), "login failed"),
    ],
)
@pytest.mark.slow
def test_bad_answer_is_an_error_and_writes_nothing(hosts, options, message):
    hosts.failures["198.51.100.12"] = UnreachableReason.AUTH
    with pytest.raises(ConfigError, match=message):
        run_init(*options)
    assert not INVENTORY.exists()
    assert "198.51.100.99" not in hosts.logins


@pytest.mark.slow
def test_node_is_recognised_by_the_inventory_while_the_api_is_down(hosts):
    run_init()
    hosts.workspace.silence_api()
    with pytest.raises(ConfigError, match="already in the inventory, as w1"):
        update_inventory("--bystander", "192.0.2.2")


def test_without_an_answer_init_names_the_cost_and_the_commands():
    notes = json.loads(run_init("-o", "json").stdout)["notes"]
    assert any("refused and the latency probe only reads" in note for note in notes)
    assert "  stressor init --inventory inventory.yaml --no-bystanders REASON" in notes
    assert check_bystanders_declared(load_inventory(INVENTORY))


@pytest.mark.parametrize("choice", [0, 1])
def test_command_of_each_refusal_records_the_answer_and_keeps_the_operators_edits(choice):
    run_init("--out", "my cluster")
    path = Path("my cluster") / INVENTORY
    edits = "    # my comment\n    stressor_ceph_user: mine\n    unrelated: [1,   2]\n"
    path.write_text(path.read_text().replace("  vars:\n", f"  vars:\n{edits}", 1))
    path.chmod(0o640)
    inventory = load_inventory(path)
    messages = (*check_bystanders_declared(inventory), find_read_only_reason(inventory))
    (command,) = {re.findall("`(.*?)`", text)[choice] for text in (*messages, check_bystanders(inventory)[0].remedy)}
    run_init(*shlex.split(command.replace("HOST", "mgmt1").replace("REASON", "'own disks'"))[2:])
    assert check_bystanders_declared(load_inventory(path)) == ()
    assert (edits in path.read_text(), path.stat().st_mode & 0o777) == (True, 0o640)


def test_answer_beside_an_existing_inventory_is_repeated_in_the_command_that_adds_it():
    run_init()
    with pytest.raises(ConfigError, match=r"stressor init --inventory inventory\.yaml --no-bystanders 'own disks'"):
        run_init("--no-bystanders", "own disks")


@pytest.mark.parametrize(
    ("first", "second", "message"),
    [
        (("--no-bystanders", "mine"), ("--no-bystanders", "new"), "already declares"),
        (("--no-bystanders", "mine"), ("--bystander", "mgmt1"), "already declares"),
        (("--bystander", "mgmt1"), ("--no-bystanders", "new"), "already lists"),
        (("--bystander", "mgmt1"), ("--bystander", "mgmt1=198.51.100.12"), "already has a host of this name"),
        ((), (), "needs the answer"),
        ((), ("--no-bystanders", "new", "--cluster", "other"), "--cluster is for a new inventory"),
    ],
)
def test_refused_update_leaves_the_inventory_unchanged(first, second, message):
    run_init(*first)
    before = INVENTORY.read_text()
    with pytest.raises(ConfigError, match=message):
        update_inventory(*second)
    assert INVENTORY.read_text() == before


@pytest.mark.parametrize("options", [("--no-bystanders", "mine"), ()])
def test_repeated_answer_or_dry_run_changes_nothing(options):
    run_init(*options)
    before = INVENTORY.read_text()
    result = update_inventory("--no-bystanders", "mine", *(() if options else ("--dry-run",)))
    assert (result.exit_code, INVENTORY.read_text()) == (0, before)


@pytest.mark.slow
def test_offline_bystander_is_recorded_without_dns():
    run_init()
    update_inventory("--offline", "--bystander", "mgmt2.example")
    assert load_inventory(INVENTORY).get_host("mgmt2.example").roles == {Role.BYSTANDER}


def test_inventory_that_needs_ansible_is_not_edited():
    Path("hosts.ini").write_text("[control_plane]\ncp1\n")
    with pytest.raises(ConfigError, match="init changes only plain YAML"):
        run_init("--inventory", "hosts.ini", "--no-bystanders", "own disks")


def test_file_saved_meanwhile_or_read_only_is_not_replaced_and_a_link_stays():
    Path("real.yaml").write_text("edited")
    INVENTORY.symlink_to("real.yaml")
    with pytest.raises(ConfigError, match="changed while init was running"):
        replace_inventory(INVENTORY, "old", "new")
    replace_inventory(INVENTORY, "edited", "new")
    INVENTORY.chmod(0o444)
    with pytest.raises(ConfigError, match="read-only"):
        replace_inventory(INVENTORY, "new", "newer")
    assert (INVENTORY.is_symlink(), Path("real.yaml").read_text()) == (True, "new")


def test_typed_reason_is_recorded(run_at_terminal):
    output = run_at_terminal("No\nown disks\n")
    assert load_inventory(INVENTORY).bystanders_none_reason == "own disks"
    assert "no bystanders declared" not in output


@pytest.mark.slow
def test_question_is_repeated_after_a_bad_answer(run_at_terminal):
    output = run_at_terminal("maybe\nyes\nw1\nyes\nmgmt1\n")
    assert output.count("ERROR") == 2
    assert load_inventory(INVENTORY).get_host("mgmt1").etcd_metrics_url == MEMBER.metrics_url


@pytest.mark.parametrize("typed", ["\n", "I don't know\n", END_OF_INPUT, "", "no\n\n", "no\nnot sure\n", "yes\n"])
def test_i11_no_clear_answer_leaves_bystanders_undeclared(run_at_terminal, typed):
    output = run_at_terminal(typed)
    assert ("QUESTION" in output, "--no-bystanders REASON" in output, "ERROR" in output) == (True, True, False)
    assert check_bystanders_declared(load_inventory(INVENTORY))


@pytest.mark.parametrize(
    ("args", "conditions"),
    [
        (("-o", "json"), {}),
        (("--dry-run",), {}),
        (("--no-bystanders", "own disks"), {}),
        ((), {"env": {"CI": "true"}}),
        ((), {"is_stdout_terminal": False}),
    ],
)
def test_scripts_are_not_asked(run_at_terminal, args, conditions):
    assert "[yes/no/unknown]" not in run_at_terminal("no\ntyped\n", *args, **conditions)


def test_workers_get_the_scratch_directory_that_cleanup_searches():
    run_init()
    assert load_inventory(INVENTORY).get_host("w1").scratch_dir == "/var/lib/stressor-scratch"
