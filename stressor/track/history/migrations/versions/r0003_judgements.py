"""Add the cache of regression evaluations."""

import sqlalchemy as sa
from alembic import op

revision = "0003"
down_revision = "0002"


def upgrade() -> None:
    """The cache starts empty, so the next nightly run evaluates the whole history."""
    op.create_table(
        "judgements",
        sa.Column("cluster", sa.Text, primary_key=True),
        sa.Column("suite", sa.Text, primary_key=True),
        sa.Column("content", sa.Text, nullable=False),
    )
