"""Prints a diagnosis and chooses the exit code."""

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, NoReturn

import click

if TYPE_CHECKING:
    from stressor.etcd.model import Diagnosis, MemberFacts


def print_diagnosis_and_exit(
    result: "Diagnosis", facts: "Sequence[MemberFacts]", cluster: str | None, output: str, took_s: float
) -> NoReturn:
    """Print the diagnosis and exit with its exit code."""
    # Imported late to keep --help fast.
    from stressor.etcd.diagnose import render as diagnose_render

    if output == "json":
        click.echo(diagnose_render.render_diagnosis_json(result, facts, cluster, took_s), nl=False)
    else:
        click.echo(diagnose_render.render_diagnosis_text(result, facts, cluster), nl=False)
    sys.stdout.flush()
    # Threads that wait for a hung host are daemons and do not delay the exit.
    raise SystemExit(int(diagnose_render.get_diagnosis_exit_code(result)))
