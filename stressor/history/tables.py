"""The store's tables. Whoever changes them writes a migration, and adds it to REVISIONS."""

from sqlalchemy import (
    BigInteger,
    Column,
    Double,
    ForeignKey,
    ForeignKeyConstraint,
    Index,
    Integer,
    MetaData,
    Table,
    Text,
)

REVISIONS = ("0001", "0002", "0003")
"""Every state that the tables ever had; the last one is today's."""
REVISION_TABLE = "stressor_revision"
"""Where a store says which one it has."""

METADATA = MetaData(naming_convention={"ix": "ix_%(table_name)s_%(column_0_N_name)s"})


def _word(name: str) -> Column[str]:
    """Text that is empty, never null, where nothing is known."""
    return Column(name, Text, nullable=False)


RUNS = Table(
    "runs",
    METADATA,
    Column("id", Integer, primary_key=True),
    _word("run"),
    _word("cluster"),
    _word("suite"),
    Column("started_unix_s", Double, nullable=False),
    _word("verdict"),
    Column("exit_code", BigInteger),
    _word("plan"),
    _word("version"),
    _word("judged_by"),
    _word("revision"),
    _word("build_url"),
    # A run's name is drawn by its machine: of many machines two may draw the same.
    Index(None, "run", "started_unix_s", unique=True),
    Index(None, "cluster", "suite", "started_unix_s"),
)
VERSIONS = Table(
    "versions",
    METADATA,
    Column("run_id", ForeignKey("runs.id", ondelete="CASCADE"), primary_key=True),
    Column("node", Text, primary_key=True),
    Column("component", Text, primary_key=True),
    Column("position", Integer, nullable=False),
    _word("version"),
)
PHASES = Table(
    "phases",
    METADATA,
    Column("run_id", ForeignKey("runs.id", ondelete="CASCADE"), primary_key=True),
    Column("phase", Text, primary_key=True),
    Column("position", Integer, nullable=False),
    _word("kind"),
    _word("verdict"),
    _word("measured"),
    _word("doubt"),
)
FIGURES = Table(
    "figures",
    METADATA,
    Column("run_id", Integer, primary_key=True, autoincrement=False),
    Column("phase", Text, primary_key=True),
    Column("name", Text, primary_key=True),
    Column("source", Text, primary_key=True),
    Column("position", Integer, nullable=False),
    _word("place"),
    Column("value", Double),
    Column("low", Double),
    Column("high", Double),
    Column("n", BigInteger),
    Column("expected", BigInteger),
    ForeignKeyConstraint(["run_id", "phase"], ["phases.run_id", "phases.phase"], ondelete="CASCADE"),
)
JUDGEMENTS = Table(
    "judgements",
    METADATA,
    Column("cluster", Text, primary_key=True),
    Column("suite", Text, primary_key=True),
    _word("content"),
)
"""What was judged of each suite last, for the next night to go on from. It stands on runs, and
says on which: a store without it is whole."""
