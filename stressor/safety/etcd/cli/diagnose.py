"""`stressor diagnose`: report the state of each etcd member and the next step. Read-only.

An emergency command (I6): it uses the lifeline file or `--host`, and SSH. It needs no API server, DNS or prompt.
"""

import time
from typing import Any

import click

from stressor.access.ssh.options import SshOptions
from stressor.base.common.options import output_option
from stressor.base.common.parameters import SshCommand, ssh_login_options
from stressor.base.errors import ConfigError
from stressor.safety.etcd.cli.target import (
    cluster_option,
    get_named_inventory,
    resolve_diagnosis_target,
    transport_options,
)
from stressor.safety.etcd.output import WIDTH, exit_with, print_progress


@click.command("diagnose", cls=SshCommand)
@cluster_option
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="NAME|IP",
    help="Diagnose only this host. An IP address works without a lifeline file. Repeatable.",
)
@click.option("--prove", is_flag=True, help="Observe for up to 60 s to confirm that an unresponsive member is wedged.")
@ssh_login_options
@click.option(
    "--data-dir", metavar="DIR", help="Select the etcd by data directory if a host runs several (with --host)."
)
@transport_options
@click.option(
    "--command", metavar="QUESTION", hidden=True, help="Print a playbook's command for QUESTION, given --answers."
)
@click.option("--answers", metavar="FILE", hidden=True, help="Diagnose from a playbook's output file. Use - for stdin.")
@output_option
def diagnose(
    cluster: str | None,
    prove: bool,
    data_dir: str | None,
    via: str,
    inventory: str | None,
    command: str | None,
    answers: str | None,
    output: str,
    **login: Any,
) -> None:
    """Diagnose each etcd member over SSH. Read-only; the Kubernetes API is not used.

    Reports what it has collected after at most 20 s. Exit codes: 0 all members are healthy, 7 a member
    is unhealthy, 6 the state is unknown.

    \b
    Example:
      stressor diagnose
      stressor diagnose --host 10.0.0.11 --user ops --sudo
    """
    ssh_options = SshOptions(**login, command="diagnose")
    if via == "ansible" and (prove or ssh_options.hosts):
        raise ConfigError(("--via ansible always queries all members. Remove --host and --prove.",))
    # Imported late to keep --help fast. A diagnosis over SSH does not load the Ansible code.
    from stressor.safety.etcd.diagnose import render
    from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
    from stressor.safety.etcd.diagnose.next_step import add_restore_condition
    from stressor.safety.etcd.recover.advice import check_next_steps

    start_s = time.monotonic()
    if command is not None or answers is not None or via == "ansible":
        from stressor.safety.etcd.cli.ansible import collect_playbook_facts, read_playbook_command

        if command is not None:
            click.echo(read_playbook_command(command, answers or "-"))
            return
        cluster, facts = None, collect_playbook_facts(inventory, answers)
    else:
        inventory = get_named_inventory(inventory)
        lifeline, hosts = resolve_diagnosis_target(cluster, ssh_options, data_dir, inventory)
        cluster, cluster_uid = (None, None) if lifeline is None else (lifeline.cluster, lifeline.cluster_uid)
        scope = f"{len(hosts)} host{'s' if len(hosts) > 1 else ''} over SSH"
        print_progress(f"DIAGNOSE  {cluster or '(--host)'}  {scope}"[:WIDTH])
        print_progress(f"          read-only, up to {60 if prove else 20} s, API not used")
        from stressor.safety.etcd.diagnose.collector import create_diagnoser

        facts = create_diagnoser(prove, cluster_uid).collect_facts(hosts)
    diagnosis = diagnose_cluster(facts, now_unix_s=time.time())
    # --host, or a playbook's --limit, may have left members out.
    if ssh_options.hosts or answers is not None:
        diagnosis = add_restore_condition(diagnosis)
    # `recover` sees all members, so the hosts of --host do not show what it would do.
    if not ssh_options.hosts:
        diagnosis = check_next_steps(diagnosis, facts, cluster)
    if output == "json":
        click.echo(
            render.render_diagnosis_json(diagnosis, facts, cluster, time.monotonic() - start_s, inventory), nl=False
        )
    else:
        click.echo(render.render_diagnosis_text(diagnosis, facts, cluster, inventory), nl=False)
    exit_with(render.get_diagnosis_exit_code(diagnosis))
