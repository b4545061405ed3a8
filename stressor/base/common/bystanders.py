"""The commands that declare an inventory's bystanders, for every message that asks for them."""

import shlex

REASON_PLACEHOLDER = "REASON"


def format_init_command(inventory_path: str, *options: str) -> str:
    """Format an init command for an existing inventory. It names the file, so that it cannot mean another cluster."""
    return shlex.join(("stressor", "init", "--inventory", inventory_path or "FILE", *options))


def format_declare_commands(inventory_path: str) -> tuple[str, str]:
    """Return the command that names a bystander, and the one that declares that there are none."""
    return (
        format_init_command(inventory_path, "--bystander", "HOST"),
        format_init_command(inventory_path, "--no-bystanders", REASON_PLACEHOLDER),
    )


def describe_bystander_remedy(inventory_path: str) -> str:
    name_host, declare_none = format_declare_commands(inventory_path)
    return f"run `{name_host}`, or if there are none, `{declare_none}`"
