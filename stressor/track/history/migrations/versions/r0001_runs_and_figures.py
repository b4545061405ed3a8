"""Create the runs, phases and figures tables."""

import sqlalchemy as sa
from alembic import op

revision = "0001"
down_revision = None


def upgrade() -> None:
    """Create the initial schema."""
    op.create_table(
        "runs",
        sa.Column("id", sa.Integer, primary_key=True),
        *_text_columns("run", "cluster", "suite"),
        sa.Column("started_unix_s", sa.Double, nullable=False),
        *_text_columns("verdict"),
        sa.Column("exit_code", sa.BigInteger),
        *_text_columns("plan", "judged_by", "revision", "build_url"),
    )
    for names, unique in ((["run"], True), (["cluster", "suite"], False)):
        columns = [*names, "started_unix_s"]
        op.create_index(f"ix_runs_{'_'.join(columns)}", "runs", columns, unique=unique)
    op.create_table(
        "phases",
        _run_id_column(),
        *_key_columns("phase"),
        sa.Column("position", sa.Integer, nullable=False),
        *_text_columns("kind", "verdict", "measured", "doubt"),
        sa.ForeignKeyConstraint(["run_id"], ["runs.id"], ondelete="CASCADE"),
    )
    op.create_table(
        "figures",
        _run_id_column(),
        *_key_columns("phase", "name", "source"),
        sa.Column("position", sa.Integer, nullable=False),
        *_text_columns("place"),
        *(sa.Column(name, sa.Double) for name in ("value", "low", "high")),
        *(sa.Column(name, sa.BigInteger) for name in ("n", "expected")),
        sa.ForeignKeyConstraint(["run_id", "phase"], ["phases.run_id", "phases.phase"], ondelete="CASCADE"),
    )


def _run_id_column() -> sa.Column[int]:
    return sa.Column("run_id", sa.Integer, primary_key=True, autoincrement=False)


def _key_columns(*names: str) -> list[sa.Column[str]]:
    return [sa.Column(name, sa.Text, primary_key=True) for name in names]


def _text_columns(*names: str) -> list[sa.Column[str]]:
    return [sa.Column(name, sa.Text, nullable=False) for name in names]
