"""`stressor init`: generate an inventory and a settings file without prompting.

It never overwrites a file, and writes both files or neither.
"""

import os
import shlex
import sys
from pathlib import Path
from typing import Any

import click

from stressor.common.options import output_option
from stressor.common.text import render_json_document
from stressor.errors import ExitCode
from stressor.init.discovery import (
    InitOptions,
)
from stressor.init.distros import DISTROS_BY_NAME
from stressor.init.render import (
    INVENTORY_NAME,
    SETTINGS_NAME,
)
from stressor.init.service import generate_files, require_no_existing_files, write_new_files
from stressor.kube.model import Kube, KubeLogin
from stressor.playbooks import find_ansible


@click.command("init")
@click.option("--kubeconfig", help="Kubeconfig file. Default: $KUBECONFIG or ~/.kube/config.")
@click.option("--context", help="Kubeconfig context. Default: the current context.")
@click.option("--hosts", type=click.Path(path_type=Path), help="Read hosts from a file of `name address` lines.")
@click.option("--from-ansible", type=click.Path(path_type=Path), help="Read hosts from an Ansible inventory.")
@click.option("--from-lab", is_flag=True, help="Read hosts from the lab on this machine.")
@click.option(
    "--control-plane-group", multiple=True, metavar="NAME", help="Control-plane group in --from-ansible. Repeatable."
)
@click.option("--worker-group", multiple=True, metavar="NAME", help="Worker group in --from-ansible. Repeatable.")
@click.option("--user", help="SSH user for hosts that do not set one.")
@click.option("--key", help="SSH private key for hosts that do not set one.")
@click.option("--become/--no-become", default=None, help="Use `sudo -n` on hosts that do not set ansible_become.")
@click.option("--cluster", help="Cluster name. Default: its name in the kubeconfig.")
@click.option(
    "--distro",
    type=click.Choice(list(DISTROS_BY_NAME)),
    help="Kubernetes distribution. Default: detected from the nodes and the inventory.",
)
@click.option("--out", type=click.Path(path_type=Path), default=".", help="Output directory. Default: the current one.")
@click.option("--offline", is_flag=True, help="Do not contact the Kubernetes API.")
@click.option("--dry-run", is_flag=True, help="Print both files instead of writing them.")
@output_option
def init(output: str, **option_values: Any) -> None:
    """Generate inventory.yaml and stressor.yaml from a kubeconfig, a host list or an Ansible inventory.

    Without --hosts, --from-ansible or --from-lab, the hosts are the cluster's nodes. init does not connect to any
    host and never overwrites a file.

    \b
    Example:
      stressor init --user ops --key ~/.ssh/staging --become
    """
    options = InitOptions(**option_values)
    if not options.dry_run:
        require_no_existing_files(options.out)
    ansible = find_ansible(sys.executable, os.environ.get("PATH"))
    generated = generate_files(options, os.environ, _connect_to_api, None if ansible is None else ansible.run_program)
    for note in generated.notes:
        click.echo(f"NOTE      {note}", err=True)
    if options.dry_run:
        click.echo(f"# {INVENTORY_NAME}\n{generated.inventory}\n# {SETTINGS_NAME}\n{generated.settings}")
        click.echo("nothing was written", err=True)
        return
    texts = {INVENTORY_NAME: generated.inventory, SETTINGS_NAME: generated.settings}
    written = write_new_files(options.out, texts)
    next_command = f"stressor preflight --inventory {shlex.quote(str(options.out / INVENTORY_NAME))}"
    if output == "json":
        facts = {"written": [str(path) for path in written], "notes": list(generated.notes)}
        click.echo(render_json_document("pass", ExitCode.PASS, next_command, facts), nl=False)
        return
    for path in written:
        click.echo(f"WRITTEN   {path}")
    click.echo(f"NEXT      {next_command}")


def _connect_to_api(login: KubeLogin) -> Kube:
    # Imported lazily: importing urllib3 opens a socket, and --offline must open none.
    from stressor.kube.client import connect_cluster

    return connect_cluster(login)
