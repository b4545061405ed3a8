"""Tables. A schema change needs a migration and an entry in REVISIONS."""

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
"""Every schema revision; the last is current."""
REVISION_TABLE = "stressor_revision"

METADATA = MetaData(naming_convention={"ix": "ix_%(table_name)s_%(column_0_N_name)s"})


def _text_column(name: str) -> Column[str]:
    """Return a text column that is empty, never null, when the value is unknown."""
    return Column(name, Text, nullable=False)


RUNS = Table(
    "runs",
    METADATA,
    Column("id", Integer, primary_key=True),
    _text_column("run"),
    _text_column("cluster"),
    _text_column("suite"),
    Column("started_unix_s", Double, nullable=False),
    _text_column("verdict"),
    Column("exit_code", BigInteger),
    _text_column("plan"),
    _text_column("version"),
    _text_column("judged_by"),
    _text_column("revision"),
    _text_column("build_url"),
    # Run IDs are random per machine, so two machines may pick the same one.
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
    _text_column("version"),
)
PHASES = Table(
    "phases",
    METADATA,
    Column("run_id", ForeignKey("runs.id", ondelete="CASCADE"), primary_key=True),
    Column("phase", Text, primary_key=True),
    Column("position", Integer, nullable=False),
    _text_column("kind"),
    _text_column("verdict"),
    _text_column("measured"),
    _text_column("doubt"),
)
MEASUREMENTS = Table(
    "figures",
    METADATA,
    Column("run_id", Integer, primary_key=True, autoincrement=False),
    Column("phase", Text, primary_key=True),
    Column("name", Text, primary_key=True),
    Column("source", Text, primary_key=True),
    Column("position", Integer, nullable=False),
    _text_column("place"),
    Column("value", Double),
    Column("low", Double),
    Column("high", Double),
    Column("n", BigInteger),
    Column("expected", BigInteger),
    ForeignKeyConstraint(["run_id", "phase"], ["phases.run_id", "phases.phase"], ondelete="CASCADE"),
)
EVALUATION_CACHE = Table(
    "judgements",
    METADATA,
    Column("cluster", Text, primary_key=True),
    Column("suite", Text, primary_key=True),
    _text_column("content"),
)
"""The last regression evaluation of each suite, with the runs that it covers. Safe to lose."""
