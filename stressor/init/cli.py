"""`stressor init`: generate an inventory and a settings file without prompting.

It never overwrites a file, and writes both files or neither.
"""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from stressor.common.options import output_option
from stressor.common.startup import announce_startup
from stressor.common.text import format_row, render_json_document
from stressor.config.settings import load_settings
from stressor.errors import ConfigError, ExitCode
from stressor.init.distros import DISTROS_BY_NAME

if TYPE_CHECKING:
    from stressor.kube.model import Kube, KubeLogin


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
@click.option("--out", type=click.Path(path_type=Path), default=".", help="Output directory. Default: the current one.")
@click.option("--offline", is_flag=True, help="Contact neither the Kubernetes API nor any host.")
@click.option("--dry-run", is_flag=True, help="Print both files instead of writing them.")
@output_option
def init(output: str, **option_values: Any) -> None:
    """Generate inventory.yaml and stressor.yaml from a kubeconfig, a host list or an Ansible inventory.

    Without --hosts, --from-ansible or --from-lab, the hosts are the cluster's nodes. init logs in to each host as ssh
    would, to find out whether it needs sudo and where its etcd is. It changes nothing there, and never overwrites a
    file.

    \b
    Example:
      stressor init
      stressor init --user ops --key ~/.ssh/staging --jump bastion.example.com
    """
    with announce_startup():
        from stressor.init.discovery import InitOptions
        from stressor.init.render import INVENTORY_NAME, SETTINGS_NAME
        from stressor.init.service import generate_files, require_no_existing_files, write_new_files
        from stressor.playbooks import find_ansible
        from stressor.ssh.connect import connect_with_fallback

    options = InitOptions(**option_values)
    if not options.dry_run:
        require_no_existing_files(options.out)
    ansible = find_ansible(sys.executable, os.environ.get("PATH"))
    run_ansible = None if ansible is None else ansible.run_program
    generated = generate_files(options, os.environ, _connect_to_api, run_ansible, connect_with_fallback)
    for label, text in generated.summary:
        click.echo("\n".join(format_row(label, text)), err=options.dry_run or output == "json")
    for note in generated.notes:
        click.echo(f"NOTE      {note}", err=True)
    if options.dry_run:
        click.echo(f"# {INVENTORY_NAME}\n{generated.inventory}\n# {SETTINGS_NAME}\n{generated.settings}")
        click.echo("nothing was written", err=True)
        return
    texts = {INVENTORY_NAME: generated.inventory, SETTINGS_NAME: generated.settings}
    written = write_new_files(options.out, texts)
    next_command = (
        _build_preflight_command(options.out / INVENTORY_NAME) if generated.has_ssh else "stressor psi estimate"
    )
    if output == "json":
        facts = {"written": [str(path) for path in written], "notes": list(generated.notes)}
        click.echo(render_json_document("pass", ExitCode.PASS, next_command, facts), nl=False)
        return
    for path in written:
        click.echo(f"WRITTEN   {path}")
    click.echo(f"NEXT      {next_command}")


def _build_preflight_command(inventory: Path) -> str:
    """Name the inventory only if the settings in this directory do not select it."""
    try:
        is_selected = load_settings(os.environ).inventory_path.resolve() == inventory.resolve()
    except ConfigError:
        is_selected = False
    return "stressor preflight --prepare" + ("" if is_selected else f" --inventory {shlex.quote(str(inventory))}")


def _connect_to_api(login: KubeLogin) -> Kube:
    # Imported lazily: importing urllib3 opens a socket, and --offline must open none.
    from stressor.kube.client import connect_cluster

    return connect_cluster(login)
