"""`stressor plan`: show what `stressor run` would do."""

import os
import sys
import time
from dataclasses import replace
from pathlib import Path

import click

from stressor.checks.base import Finding, Level, unknown
from stressor.cli import server_checks
from stressor.cli.output import output_option
from stressor.cli.phase_file_argument import PHASE_FILE
from stressor.cli.plan_source import Asked, Source, open_source
from stressor.cli.planning import soaks, storage_kinds
from stressor.cli.protection import describe_protection
from stressor.config.layers import ELECTION_TIMEOUT_S
from stressor.config.planfile import PlanFile, write_plan
from stressor.core import placement, schedule
from stressor.core.drift import ClusterFooting, cluster_drift
from stressor.core.etcd_coverage import list_coverage_gaps
from stressor.engine import api_load, host_load
from stressor.errors import ConfigError, KubeError
from stressor.known_clusters import first_uid
from stressor.lifeline import state_dir
from stressor.report import plan as planned


@click.command()
@click.argument("phasefile", type=PHASE_FILE)
@click.option("--inventory", help="Ansible inventory (YAML). Default: $STRESSOR_INVENTORY or stressor.yaml.")
@click.option("--image", help="Load image. Default: stressor_load_image in the inventory.")
@click.option(
    "--election-timeout", type=float, help=f"etcd election timeout in seconds. Default: {ELECTION_TIMEOUT_S:g}."
)
@click.option("--phases", metavar="NAME,NAME", help="Plan only these phases, in file order.")
@click.option("--max-duration", metavar="2h", help="Refuse a plan whose worst-case duration is longer.")
@click.option("--levels-from", multiple=True, metavar="RUN", help="Set the soak load from the results of RUN.")
@click.option("--dry-run", type=click.Choice(["server"]), help="Also check the plan against the API (read-only).")
@click.option("--out", type=click.Path(path_type=Path), help="Save the plan to a file for `stressor run`.")
@click.option("--force", is_flag=True, help="Let --out replace an existing plan file.")
@output_option
def plan(
    phasefile: Path,
    inventory: str | None,
    image: str | None,
    election_timeout: float | None,
    phases: str | None,
    max_duration: str | None,
    levels_from: tuple[str, ...],
    dry_run: str | None,
    out: Path | None,
    force: bool,
    output: str,
) -> None:
    """Show what a run would do: objects, nodes, resource limits, privileges, gates and deadlines.

    PHASEFILE is a phase file, a plan file, or the name of a built-in suite such as smoke or cpu.

    No host is contacted, and only --dry-run=server reads the API. If a run would be refused, the exit
    code is 3 and no plan file is written. Storage isolation is checked later, by `stressor run`.

    \b
    Example:
      stressor plan cpu --dry-run=server --out cpu.plan
    """
    asked = Asked(inventory, image, election_timeout, phases, max_duration, levels_from)
    source = open_source(phasefile, asked, os.environ)
    found: tuple[Finding, ...] = ()
    cluster = source.agreed
    if dry_run is not None:
        found, cluster = _server(source)
    outlook = _outlook(source, asked, found, cluster)
    if out is not None and not outlook.refused:
        write_plan(out, _plan_file(source, cluster), force=force)
        outlook = replace(outlook, written_to=str(out))
    render = planned.as_json if output == "json" else planned.as_text
    click.echo(render(outlook), nl=False)
    sys.exit(int(outlook.exit_code))


def _server(source: Source) -> tuple[tuple[Finding, ...], ClusterFooting | None]:
    """Check the plan against the API. An unreachable API gives a single FAIL."""
    # Imported here because urllib3 opens a socket on import, and an offline plan must open none.
    from stressor.cli.clusters import open_cluster

    try:
        kube = open_cluster(source.inventory)
        cluster = server_checks.cluster_footing(kube)
    except (ConfigError, KubeError) as error:
        remedy = "check stressor_kubeconfig, the context and the server"
        return (unknown(server_checks.CLUSTER, "", Level.FAIL, str(error), remedy, code="api-unreachable"),), None
    known = first_uid(state_dir(os.environ), source.inventory)
    return server_checks.server_findings(source.plan, source.inventory, kube, known), cluster


def _outlook(
    source: Source, asked: Asked, found: tuple[Finding, ...], cluster: ClusterFooting | None
) -> planned.Outlook:
    storage = placement.touches_storage(source.suite, storage_kinds())
    asked_for = storage or soaks(source.suite)
    unanswered = placement.bystander_flaws(source.inventory) if asked_for else ()
    moved = cluster_drift(source.agreed, cluster) if cluster is not None else ()
    planned_load = (source.plan, source.inventory)
    hosted = (*host_load.flaws(*planned_load), *api_load.flaws(*planned_load))
    gaps = list_coverage_gaps(source.inventory)
    flaws = (
        *describe_protection(source.inventory.cluster, source.inventory.hosts),
        *schedule.flaws(source.plan),
        *gaps,
        *hosted,
        *source.late,
        *unanswered,
        *map(str, moved),
    )
    return planned.Outlook(
        plan=source.plan,
        inventory=source.inventory,
        source=source.path,
        flaws=tuple(dict.fromkeys(flaws)),
        storage=storage,
        words=asked.words(),
        findings=found,
        cluster=cluster,
        notes=source.notes,
    )


def _plan_file(source: Source, cluster: ClusterFooting | None) -> PlanFile:
    return PlanFile(
        written_unix_s=time.time(),
        phasefile=source.phasefile,
        inventory_path=source.inventory_path,
        phases=source.phases,
        max_duration_s=source.max_duration_s,
        footing=replace(source.footing, cluster=cluster),
        levels_from=source.levels_from,
    )
