"""`stressor psi`: pressure (PSI) of containers, what it costs, and how to have less of it."""

import sys
from pathlib import Path
from typing import Any

import click

from stressor.cli.output import output_option
from stressor.cli.phase_file_argument import PHASE_FILE
from stressor.cli.psi_options import (
    LOADERS,
    Aim,
    Crossed,
    Observed,
    Source,
    aim_options,
    duration,
    prometheus_options,
    source_options,
    taken,
)

_TIMEOUT = click.option(
    "--timeout",
    default=60.0,
    show_default=True,
    type=click.FloatRange(1.0),
    help="Seconds for all nodes together; a thousand of them need more.",
)

_BOTH = (
    "--pods and --containers belong together: --containers counts the cgroups of a pod as its "
    "kubelet reports them, 3 for a pod of one container"
)


@click.group()
def psi() -> None:
    """Pressure (PSI) of containers: is it measured, and what does it cost?"""


@psi.command()
@click.option("--inventory", help="An Ansible inventory (YAML). Also $STRESSOR_INVENTORY.")
@_TIMEOUT
@output_option
def status(inventory: str | None, timeout: float, output: str) -> None:
    """Whether each node measures and publishes pressure of its containers, and if not, why.

    Kernel, boot argument, files (by reading them), cgroup version, the kubelet's KubeletPSI, and
    the series at its endpoint. Over SSH and the API. Exit 7: some node does not; 6: not known.
    """
    from stressor.cli.psi_cluster import node_statuses
    from stressor.report.psi import status_code, status_json, status_text

    found = node_statuses(inventory, timeout)
    sys.stdout.write(status_json(found) if output == "json" else status_text(found))
    sys.stdout.flush()
    sys.exit(int(status_code(found)))


@psi.command()
@click.option(
    "--for",
    "setup",
    type=click.Choice(["prometheus", "servicemonitor", "openshift"]),
    required=True,
    help="Who configures the scrape.",
)
def relabel(setup: str) -> None:
    """Print a rule with which Prometheus stores fewer of these series.

    It drops those of pods' own cgroups and sandboxes; containers, the node, its slices and services
    stay. YAML to paste; nothing is applied.
    """
    from stressor.report.relabel import Setup, relabelling

    sys.stdout.write(relabelling(Setup(setup)))


_CHANGE = aim_options("openshift", "kubelet")
_DRY_RUN = click.option("--dry-run", is_flag=True, help="Look, and say what --confirm would do.")


@psi.command()
@_CHANGE
@_DRY_RUN
@output_option
def enable(**words: Any) -> None:
    """Print how to have pressure measured; with --confirm, do it.

    One host at a time is drained, rebooted with psi=1, verified and uncordoned, and only while all
    nodes and etcd are well. For openshift, and for the kubelet's KubeletPSI, it is only printed.
    Exit 3: refused, nothing was done; 7: stopped half-way.
    """
    _change(words, on=True)


@psi.command()
@_CHANGE
@_DRY_RUN
@output_option
def disable(**words: Any) -> None:
    """Print how to have pressure measured no more; with --confirm, do it as `enable` does.

    The gates and guards of stressor that watch for stalls then have nothing to go by.
    """
    _change(words, on=False)


def _change(words: dict[str, Any], *, on: bool) -> None:
    aim = taken(Aim, words)
    if aim.confirm is None and not words["dry_run"]:
        from stressor.report.psi_change import Platform, change

        if words["output"] == "json":
            raise click.UsageError("-o json belongs to --dry-run or --confirm")
        sys.stdout.write(change(Platform(aim.platform), on=on))
        return
    if aim.platform not in LOADERS:
        raise click.UsageError(f"--for {aim.platform} is only printed, never applied")
    if aim.confirm is not None and words["dry_run"]:
        raise click.UsageError("--dry-run and --confirm contradict each other")
    from stressor.cli.maintenance import conclude, switch

    conclude(lambda: switch(aim, on=on), words["output"])


@psi.command()
@aim_options()
@click.option("--blocks", type=click.IntRange(1, 20), help="[default: the fewest that can show an effect]")
@duration("--washout", "5m", "From the last reboot until anything is measured.")
@duration("--hold", "10m", "For so long the CPU load of the hosts' own work is watched.")
@click.option(
    "--loops",
    type=click.IntRange(0),
    default=500_000,
    show_default=True,
    help="Round trips of `perf bench sched pipe`; 0: without it.",
)
@click.option(
    "--probe",
    "probes",
    multiple=True,
    metavar="NAME=COMMAND",
    help="Run it as root, 60 s at most; its last line is a number. May be repeated.",
)
@click.option("--repeats", type=click.IntRange(1, 100), default=5, show_default=True, help="Of each of them.")
@click.option("--seed", type=click.IntRange(0), help="Of the lot.  [default: a new one]")
@output_option
def crossover(**words: Any) -> None:
    """What PSI costs a kernel: two groups of workers swap it, by reboots.

    Without --confirm it only looks, and shows the plan. In the end each host is as it was found.
    Exit 0: it could show an effect, and says whether it did; 6: it could not; 7: stopped half-way.
    """
    from stressor.cli import psi_crossover
    from stressor.cli.maintenance import conclude

    asked = taken(Aim, words), taken(Crossed, words)
    conclude(lambda: psi_crossover.crossover(*asked), words["output"])


@psi.command()
@aim_options()
@source_options
@click.option("--load", type=PHASE_FILE, metavar="PHASEFILE", help="Containers to add, before and after.")
@duration("--settle", "1h", "Before each of the two spans.")
@duration("--observe", "2h5m", "Each span; with --load, the hold of its last phase instead.")
@output_option
def experiment(**words: Any) -> None:
    """What PSI costs Prometheus and kubelets: watch, enable it, watch again.

    Without --confirm it only looks, and shows the plan. PSI stays on. Exit 6: something else may
    explain the difference, or was not measured; 7: stopped half-way.
    """
    from stressor.cli import psi_experiment
    from stressor.cli.maintenance import conclude

    asked = taken(Aim, words), taken(Source, words), taken(Observed, words)
    conclude(lambda: psi_experiment.experiment(*asked), words["output"])


@psi.command()
@click.option("--before", required=True, metavar="SPAN", help="Without PSI: START/END, or a run.")
@click.option("--after", required=True, metavar="SPAN", help="With it.")
@source_options
@output_option
def compare(before: str, after: str, **words: Any) -> None:
    """The table of `experiment`, where somebody else has enabled PSI. Changes nothing.

    Times are like 2026-08-31T10:00:00Z. Exit 6: something else may explain the difference, or was
    not measured.
    """
    from stressor.cli import psi_experiment
    from stressor.cli.maintenance import conclude

    conclude(lambda: psi_experiment.compare(taken(Source, words), before, after), words["output"])


@psi.command()
@click.option("--pods", type=click.IntRange(1), help="So many pods, and no cluster is asked.")
@click.option(
    "--containers",
    type=click.IntRange(1),
    help="With --pods: cgroups of each, as its kubelet reports them (3 for one container).",
)
@click.option("--metrics", type=click.IntRange(1), default=6, show_default=True, help="Series of each cgroup.")
@click.option(
    "--churned",
    type=click.IntRange(0),
    help="Other series that come anew while nodes reboot: about prometheus_tsdb_head_series, more "
    "where pods move several times.",
)
@prometheus_options(required=False)
@click.option("--inventory", help="Whose API is asked. Also $STRESSOR_INVENTORY.")
@click.option("--kubeconfig", help="This one instead. Without both: as kubectl.")
@click.option("--context", help="Of the kubeconfig.")
@_TIMEOUT
@output_option
def estimate(
    pods: int | None,
    containers: int | None,
    metrics: int,
    churned: int | None,
    url: str | None,
    token_file: Path | None,
    ca_file: Path | None,
    inventory: str | None,
    kubeconfig: str | None,
    context: str | None,
    timeout: float,
    output: str,
) -> None:
    """How many series container_pressure_* are, and what memory they take.

    Counted by the kubelets of a cluster, or from --pods and --containers. Three answers, each with
    its formula and source: steady, at the peak while nodes reboot, and the most that was observed.
    With --prometheus that one counts the cgroups that it stores, and the series that may churn.
    """
    # Here and not above: --help does not pay for it, nor does who names all counts for a cluster.
    from stressor.core.psi_cost import Cost
    from stressor.report.psi import Counts, estimate_json, estimate_text

    stored = None
    if url is not None:
        from stressor.engine.psi_stored import ask
        from stressor.remote.prometheus import prometheus

        stored, head_series = ask(prometheus(url, token_file, ca_file), timeout)
        churned = head_series if churned is None else churned
    if pods is not None and containers is not None:
        found = Counts(metrics, pods=pods, containers=containers)
    elif pods is not None or containers is not None:
        raise click.UsageError(_BOTH)
    elif stored is not None:
        found = Counts(metrics, stored=stored)
    else:
        from stressor.cli.psi_cluster import Asked, counted

        found = Counts(metrics, counted(Asked(inventory, kubeconfig, context), timeout))
    render = estimate_json if output == "json" else estimate_text
    sys.stdout.write(render(found, Cost(found.series, churned)))
