"""Select the test tiers that this machine can run, and report the others. `make test` calls both commands."""

import json
import os
import shutil
import sys
import textwrap
from dataclasses import asdict, dataclass
from pathlib import Path

import click

from scripts import ROOT
from stressor.lab.build import is_cache_cold
from stressor.lab.errors import LabRefused
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.process import run_unchecked
from stressor.lab.requirements import check_requirements
from stressor.lab.state import LabState
from stressor.lab.up import LabSpec


@dataclass(frozen=True, slots=True)
class Tier:
    number: int
    target: str
    """In the Makefile."""
    needs_lab: bool


TIERS = (
    Tier(2, "test-system", needs_lab=False),
    Tier(3, "test-serial", needs_lab=True),
    Tier(4, "test-etcd", needs_lab=True),
    Tier(5, "test-lab", needs_lab=True),
)
"""In the order in which they run. Tier 1 is part of `make check`, and runs everywhere."""


@dataclass(frozen=True, slots=True)
class Selection:
    """The make targets to run, and the reason why the other tiers cannot run."""

    targets: list[str]
    reason: str | None = None


def find_system_problem() -> str | None:
    """Return why no tier after the first can run here, or None."""
    if os.geteuid() != 0:
        return f"they need root, and this is uid {os.geteuid()}: run `sudo make test`"
    if shutil.which("apt-get") is None:
        return "they need Debian's packages, and this machine has no apt-get: use Debian 12"
    probe = run_unchecked([str(ROOT / "scripts" / "pid-namespace.sh"), "true"])
    if probe.returncode != 0:
        return f"they need PID namespaces ({probe.stderr.strip()}): use a virtual machine or a privileged container"
    return None


def find_lab_problem() -> str | None:
    """Return why the lab cannot run here, or None.

    This is the check of `stressor lab build`, with the same arguments. So a tier is left out only where its first
    step would be refused. Any other error is raised: a broken check must not shorten the tests.
    """
    paths = resolve_lab_paths()
    state = LabState.load(paths.state_file)
    versions = LabSpec().resolve_versions(None if state is None else state.record)
    is_cold = is_cache_cold(paths, versions)
    try:
        check_requirements(paths, is_cold)
    except LabRefused as refusal:
        return str(refusal)
    return None


def select_tiers() -> Selection:
    if problem := find_system_problem():
        return Selection([], problem)
    if problem := find_lab_problem():
        return Selection([tier.target for tier in TIERS if not tier.needs_lab], problem)
    return Selection([tier.target for tier in TIERS])


@click.group(help=__doc__)
def main() -> None:
    pass


@main.command("select")
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
def select_command(file: Path) -> None:
    """Print the make targets that can run here, and save the selection in FILE."""
    selection = select_tiers()
    # The report reads this instead of checking again. Memory that became free meanwhile would hide a skipped tier.
    file.unlink(missing_ok=True)  # After `sudo make test`, it belongs to root.
    file.write_text(json.dumps(asdict(selection)))
    click.echo(" ".join(selection.targets))


@main.command("report")
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--require-all", is_flag=True, help="Exit with 1 if a tier did not run.")
def report_command(file: Path, require_all: bool) -> None:
    """After the tiers in FILE have passed, name those that did not run and say why."""
    selection = Selection(**json.loads(file.read_text()))
    skipped_tiers = [tier for tier in TIERS if tier.target not in selection.targets]
    total = len(TIERS) + 1
    if not skipped_tiers:
        click.echo(f"PASS: all {total} tiers ran.")
        return

    counts = f"{total - len(skipped_tiers)} of {total} tiers ran and passed"
    click.echo(f"FAIL: {counts}, but CI requires all." if require_all else f"INCOMPLETE: {counts}.")
    names = ", ".join(f"{tier.number} ({tier.target})" for tier in skipped_tiers)
    click.echo(f"Not run: tiers {names}, because")
    click.echo(textwrap.indent(selection.reason or "", "  "))
    if require_all:
        sys.exit(1)


if __name__ == "__main__":
    main()
