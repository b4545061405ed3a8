"""The option that every command with a history shares."""

import click

store_option = click.option(
    "--store", metavar="FILE", help="History database. Default: history.db in the state directory."
)
