"""`stressor init`: generate an inventory and a settings file, or update an existing inventory.

It writes both files or neither, and never discards what a file holds.
"""

import os
import shlex
import sys
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, NoReturn

import click
from click.core import ParameterSource

from stressor.access.config.settings import load_settings
from stressor.access.inventory.health_checks import mask_queries
from stressor.base.common.bystanders import format_declare_commands
from stressor.base.common.options import output_option
from stressor.base.common.startup import announce_startup
from stressor.base.common.text import format_name_list, format_row, render_json_document
from stressor.base.errors import ConfigError, ExitCode
from stressor.load.init.distros import DISTROS_BY_NAME
lazy from stressor.access.kube.client import connect_cluster  # urllib3 opens a socket, and --offline must open none.
lazy from stressor.access.kube.model import Kube, KubeLogin
lazy from stressor.access.playbooks import find_ansible
lazy from stressor.access.ssh import connect
lazy from stressor.load.init import question, service
lazy from stressor.load.init.answer import BystanderAnswer, parse_answer_options
lazy from stressor.load.init.bystanders import BystanderRecorder
lazy from stressor.load.init.discovery import InitOptions
lazy from stressor.load.init.health_checks import add_health_checks, parse_health_options
lazy from stressor.load.init.inventory_file import replace_inventory
lazy from stressor.load.init.refresh import refresh_inventory
lazy from stressor.load.init.render import INVENTORY_NAME, SETTINGS_NAME

_UNDECLARED_NOTE = (
    "no bystanders declared, so soak, disk, etcd and API load is refused and the latency probe only reads"
)
_NEW_INVENTORY_OPTIONS = (
    "kubeconfig", "context", "hosts", "from_ansible", "from_lab", "control_plane_group", "worker_group",
    "ssh_config", "cluster", "distro", "workers_only", "out",
)  # fmt: skip


@click.command("init")
@click.option("--kubeconfig", help="Kubeconfig file. Default: $KUBECONFIG or ~/.kube/config.")
@click.option("--context", help="Kubeconfig context. Default: the current context.")
@click.option("--hosts", type=click.Path(path_type=Path), help="Read hosts from a file of `name [address]` lines.")
@click.option("--from-ansible", type=click.Path(path_type=Path), help="Read hosts from an Ansible inventory.")
@click.option("--from-lab", is_flag=True, help="Read hosts from the lab on this machine.")
@click.option(
    "--control-plane-group", multiple=True, metavar="NAME", help="Control-plane group in --from-ansible. Repeatable."
)
@click.option("--worker-group", multiple=True, metavar="NAME", help="Worker group in --from-ansible. Repeatable.")
@click.option("--user", help="SSH user for hosts that do not set one.")
@click.option("--key", help="SSH private key for hosts that do not set one.")
@click.option(
    "--key-dir",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Directory with a key for each node, named NODE/id_rsa or NODE.pem. Other hosts use --key.",
)
@click.option(
    "--become/--no-become",
    default=None,
    help="Use `sudo -n` on hosts that do not set ansible_become. Default: if needed.",
)
@click.option("--ssh-config", metavar="FILE", help="ssh_config file, or `none`. Default: your own.")
@click.option("--jump", multiple=True, metavar="[USER@]HOST[:PORT]", help="SSH jump host, outermost first. Repeatable.")
@click.option("--cluster", help="Cluster name. Default: its name in the kubeconfig.")
@click.option(
    "--distro",
    type=click.Choice(list(DISTROS_BY_NAME)),
    help="Kubernetes distribution. Default: detected from the nodes and the inventory.",
)
@click.option(
    "--workers-only",
    is_flag=True,
    help="Declare that a provider runs the control plane, so etcd is not watched. Default: if the nodes show one.",
)
@click.option(
    "--bystander",
    multiple=True,
    metavar="[NAME=][USER@]HOST[:PORT]",
    help="An etcd host of another cluster that may share storage with this one. Repeatable.",
)
@click.option("--no-bystanders", metavar="REASON", help="Declare that no other cluster shares the storage, and why.")
@click.option(
    "--health-check",
    multiple=True,
    metavar="NAME=URL",
    help="A service of your own that must keep answering, or the load stops. `rancher` alone adds Rancher. Repeatable.",
)
@click.option(
    "--inventory",
    type=click.Path(path_type=Path),
    help="The existing inventory to change with --refresh, --bystander, --no-bystanders or --health-check.",
)
@click.option("--refresh", is_flag=True, help="Update the inventory to the cluster's nodes, and show the difference.")
@click.option("--out", type=click.Path(path_type=Path), default=".", help="Output directory. Default: the current one.")
@click.option("--offline", is_flag=True, help="Contact neither the Kubernetes API, DNS nor any host.")
@click.option("--dry-run", is_flag=True, help="Print the files, or the difference, and write nothing.")
@output_option
def init(output: str, **option_values: Any) -> None:
    """Generate inventory.yaml and stressor.yaml from a kubeconfig, a host list or an Ansible inventory.

    Without --hosts, --from-ansible or --from-lab, the hosts are the cluster's nodes. init logs in to each host as ssh
    would, to find out whether it needs sudo and where its etcd is. It changes nothing there, and never overwrites a
    file. If it logs in to no host, it writes the files and exits with 4.

    Soak, disk, etcd and API load need to know the bystanders: etcd hosts of other clusters that may share storage with
    this one. At a terminal, init asks for them. Otherwise pass --bystander or --no-bystanders. With --inventory, init
    only adds that answer to an existing inventory, and keeps your edits.

    After nodes have joined or left, --refresh adds the new ones and comments out the workers that are gone. It keeps
    your edits too. A new host needs a trusted host key and a drill before it carries load.

    \b
    Example:
      stressor init
      stressor init --user ops --key ~/.ssh/staging --jump bastion.example.com
      stressor init --no-bystanders "local disks on bare metal"
      stressor init --inventory inventory.yaml --bystander mgmt1.example.com
      stressor init --inventory inventory.yaml --health-check shop=https://shop.example/healthz
      stressor init --refresh
    """
    with announce_startup():
        options = InitOptions(**option_values)
        health_urls = parse_health_options(options.health_check)
        answer = parse_answer_options(options.bystander, options.no_bystanders)
    if options.refresh:
        _refresh_inventory(options, output)
    elif options.inventory is None:
        _create_files(options, answer, health_urls, output)
    else:
        _update_inventory(options.inventory, options, answer, health_urls, output)


def _create_files(
    options: InitOptions, answer: BystanderAnswer | None, health_urls: Mapping[str, str], output: str
) -> None:
    if not options.dry_run:
        service.require_no_existing_files(options.out, answer)
    ansible = find_ansible(sys.executable, os.environ.get("PATH"))
    run_ansible = None if ansible is None else ansible.run_program
    generated = service.generate_files(options, os.environ, _connect_to_api, run_ansible, connect.connect_with_fallback)
    added = add_health_checks(options.out / INVENTORY_NAME, generated.inventory, health_urls, os.environ)
    summary, notes = (*generated.summary, *added.rows), (*generated.notes, *added.notes)
    generated = replace(generated, inventory=added.text, summary=summary, notes=notes)
    recorder = service.build_recorder(generated, options, os.environ, connect.connect_with_fallback)
    uses_stderr = options.dry_run or output == "json"
    _print_rows(generated.summary, err=uses_stderr)
    _print_notes(generated.notes)
    inventory_text = generated.inventory
    if answer is not None:
        answered = recorder.add_answer(answer)
        _print_rows(answered.summary, err=uses_stderr)
        inventory_text = answered.text
    is_undeclared = answer is None and generated.needs_bystander_answer
    if options.dry_run:
        if is_undeclared:
            _print_notes((f"{_UNDECLARED_NOTE}: add --bystander HOST or --no-bystanders REASON",))
        click.echo(f"# {INVENTORY_NAME}\n{mask_queries(inventory_text)}\n# {SETTINGS_NAME}\n{generated.settings}")
        click.echo("nothing was written", err=True)
        return
    files = {INVENTORY_NAME: inventory_text, SETTINGS_NAME: generated.settings, **added.files}
    written = service.write_new_files(options.out, files)
    if output != "json":
        _print_paths("WRITTEN", written)
    if generated.has_no_login:
        _exit_without_login(written, generated.notes, output)
    # The question comes after the files are written, so that Ctrl-C at the prompt loses nothing.
    if is_undeclared and output == "text" and question.is_operator_present(os.environ):
        is_undeclared = not _record_typed_answer(recorder)
    undeclared_notes = _list_undeclared_notes(recorder.path) if is_undeclared else ()
    _print_notes(undeclared_notes)
    next_command = _build_preflight_command(recorder.path) if generated.has_ssh else "stressor psi estimate"
    _print_next_step(next_command, written, (*generated.notes, *undeclared_notes), output)


def _exit_without_login(written: Iterable[Path], notes: Iterable[str], output: str) -> NoReturn:
    """Preflight would only fail in the same way, so it is not the next step."""
    paths = [str(path) for path in written]
    advice = (
        "logged in to no host, so sudo and etcd's settings are unknown. Fix the logins as the notes say, then remove "
        f"{' and '.join(paths)} and run init again. To draft the files without a login, pass --offline"
    )
    click.echo("\n".join(format_row("FAILED", advice)), err=True)
    if output == "json":
        facts = {"written": paths, "notes": [*notes, advice]}
        click.echo(render_json_document("unknown", ExitCode.UNVERIFIED_HOSTS, None, facts), nl=False)
    raise click.exceptions.Exit(ExitCode.UNVERIFIED_HOSTS)


def _record_typed_answer(recorder: BystanderRecorder) -> bool:
    """Ask for the bystanders. Return whether the operator answered."""
    typed = question.ask_for_bystanders(recorder)
    if typed is None:
        return False
    _print_rows(typed.summary, err=False)
    replace_inventory(recorder.path, recorder.text, typed.text)
    _print_paths("UPDATED", (recorder.path,))
    return True


def _update_inventory(
    path: Path, options: InitOptions, answer: BystanderAnswer | None, health_urls: Mapping[str, str], output: str
) -> None:
    _reject_options(_NEW_INVENTORY_OPTIONS, "is for a new inventory, but --inventory only adds to an existing one")
    _reject_options(("key_dir",), "has the keys of nodes, but this adds no node")
    if answer is None and not health_urls:
        remedy = "pass --bystander HOST, --no-bystanders REASON, --health-check NAME=URL or --refresh"
        raise ConfigError((f"--inventory needs the answer to add, or another change: {remedy}",))
    recorder = service.load_recorder(path, options, os.environ, _connect_to_api, connect.connect_with_fallback)
    added = add_health_checks(path, recorder.text, health_urls, os.environ)
    text, rows = added.text, added.rows
    if answer is not None:
        answered = replace(recorder, text=text).add_answer(answer)
        text, rows = answered.text, (*rows, *answered.summary)
    _print_rows(rows, err=options.dry_run or output == "json")
    _print_notes(added.notes)
    if options.dry_run:
        click.echo(mask_queries(text), nl=False)
        click.echo("nothing was written", err=True)
        return
    written = service.write_new_files(path.parent, added.files)
    if text != recorder.text:
        replace_inventory(path, recorder.text, text)
        written += (path,)
    if output != "json":
        _print_paths("UPDATED", written)
    _print_next_step(_build_preflight_command(path), written, added.notes, output)


def _refresh_inventory(options: InitOptions, output: str) -> None:
    _reject_options(_NEW_INVENTORY_OPTIONS, "is for a new inventory, but --refresh takes its settings from the old one")
    _reject_options(("bystander", "no_bystanders", "health_check"), "needs a command of its own, without --refresh")
    _reject_options(("offline",), "contradicts --refresh, which reads the nodes from the API")
    path = options.inventory or load_settings(os.environ).inventory_path
    refreshed = refresh_inventory(path, options, os.environ, _connect_to_api, connect.connect_with_fallback)
    diff = refreshed.format_diff()
    if output != "json":
        click.echo(diff, nl=False)
        for label, names in (("ADDED", refreshed.added), ("DEPARTED", refreshed.departed)):
            if names:
                _print_rows([(label, format_name_list(names))], err=options.dry_run)
        if not diff:
            _print_rows([("NODES", f"no host to add to {path} or to take out")], err=options.dry_run)
    _print_notes(refreshed.notes)
    written: tuple[Path, ...] = ()
    if diff and not options.dry_run:
        replace_inventory(path, refreshed.old_text, refreshed.new_text)
        written = (path,)
    next_command = _build_preflight_command(path)
    if diff and options.dry_run:
        next_command = shlex.join(("stressor", "init", "--refresh", "--inventory", str(path)))
    if output == "json":
        changes = {"added": list(refreshed.added), "departed": list(refreshed.departed), "diff": diff}
        _print_next_step(next_command, written, refreshed.notes, output, changes)
    elif options.dry_run:
        click.echo("nothing was written", err=True)
    else:
        _print_paths("UPDATED", written)
        _print_next_step(next_command, written, refreshed.notes, output)


def _reject_options(names: Iterable[str], problem: str) -> None:
    context = click.get_current_context()
    for name in names:
        if context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            option = "--" + name.replace("_", "-")
            raise ConfigError((f"{option} {problem}: leave it out",))


def _list_undeclared_notes(inventory: Path) -> tuple[str, ...]:
    name_host, declare_none = format_declare_commands(str(inventory))
    return (
        _UNDECLARED_NOTE,
        "to name each etcd host of another cluster that may share this one's storage, run:",
        f"  {name_host}",
        "if there are none, say how you know:",
        f"  {declare_none}",
    )


def _print_rows(rows: Iterable[tuple[str, str]], *, err: bool) -> None:
    for label, text in rows:
        click.echo("\n".join(format_row(label, text)), err=err)


def _print_notes(notes: Iterable[str]) -> None:
    for note in notes:
        click.echo(f"NOTE      {note}", err=True)


def _print_paths(label: str, paths: Iterable[Path]) -> None:
    for path in paths:
        click.echo(f"{label:<9} {path}")


def _print_next_step(
    next_command: str,
    written: Iterable[Path],
    notes: Iterable[str],
    output: str,
    changes: Mapping[str, object] | None = None,
) -> None:
    if output == "json":
        facts = {"written": [str(path) for path in written], "notes": list(notes), **(changes or {})}
        click.echo(render_json_document("pass", ExitCode.PASS, next_command, facts), nl=False)
    else:
        click.echo(f"NEXT      {next_command}")


def _build_preflight_command(inventory: Path) -> str:
    """Name the inventory only if the settings in this directory do not select it."""
    try:
        is_selected = load_settings(os.environ).inventory_path.resolve() == inventory.resolve()
    except ConfigError:
        is_selected = False
    return "stressor preflight --prepare" + ("" if is_selected else f" --inventory {shlex.quote(str(inventory))}")


def _connect_to_api(login: KubeLogin) -> Kube:
    return connect_cluster(login)
