#!/bin/sh
# Create or update .venv from requirements.lock, as any user. PYTHON selects the interpreter of a new environment.
# Safe to interrupt and to repeat: each file is copied into .venv once it is installed, and is then skipped.
set -eu
cd "$(dirname "$0")/.."

say() { printf 'venv: %s\n' "$*" >&2; }
can_create_venv() { "$1" -c 'import sys, ensurepip; sys.exit(sys.version_info < (3, 15))' 2>/dev/null; }
is_installed() { cmp -s "$1" ".venv/installed-$1"; }
record_installed() { cp "$1" ".venv/installed-$1"; }
install_packages() { .venv/bin/python -m pip install -q --disable-pip-version-check "$@"; }

create_venv() {
    python=${PYTHON:-python3}
    # No fallback from a Python that the caller named: the tests would pass on another version than was asked for.
    if [ -z "${PYTHON:-}" ] && ! can_create_venv "$python"; then
        python=python3.15
    fi
    if ! can_create_venv "$python"; then
        say "REFUSED: $python is not Python 3.15 or newer with the venv module." \
            "Install it, or set PYTHON to its path."
        exit 3
    fi
    "$python" -m venv --clear .venv
}

# A link leads to another tree's environment, which `venv --clear` would empty.
if [ -L .venv ]; then
    say ".venv is a link, so it is used as it is"
    exit 0
fi

if [ ! -x .venv/bin/python ] || [ ! -x .venv/bin/pip ]; then
    create_venv
elif [ -e .venv/installed-requirements.lock ] && ! is_installed requirements.lock; then
    # From scratch, so that a package that left the lock file can no longer be imported.
    create_venv
fi

if ! is_installed requirements.lock; then
    say "installing requirements.lock (usually about 1 min)"
    install_packages --require-hashes -r requirements.lock
    record_installed requirements.lock
fi
if ! is_installed pyproject.toml; then
    install_packages --no-deps --no-build-isolation -e .
    record_installed pyproject.toml
fi
