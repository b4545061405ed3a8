"""Add the functions' shares of each phase's CPU profiles."""

import sqlalchemy as sa
from alembic import op

revision = "0004"
down_revision = "0003"


def upgrade() -> None:
    """Earlier runs recorded no profiles of their own, so the table starts empty."""
    op.create_table(
        "profiles",
        sa.Column("run_id", sa.Integer, primary_key=True, autoincrement=False),
        sa.Column("phase", sa.Text, primary_key=True),
        sa.Column("component", sa.Text, primary_key=True),
        sa.Column("reason", sa.Text, nullable=False),
        sa.Column("shares", sa.LargeBinary),
        sa.ForeignKeyConstraint(["run_id", "phase"], ["phases.run_id", "phases.phase"], ondelete="CASCADE"),
    )
