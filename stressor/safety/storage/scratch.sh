# shellcheck shell=sh
# Create a scratch directory if it is missing; scratch.py reads the `result` and `error` facts.
# $1: its parent, as a normalised absolute path. $2: its name. $3: its owner, as UID:GID.
parent=$1 name=$2 owner=$3

# attempt COMMAND...: run it, and report its message if it fails.
attempt() {
    message=$("$@" 2>&1 </dev/null) && return 0
    printf 'error=%s\n' "$message"
    return 1
}

# Confined pods can write only to a directory with this label.
label_for_selinux() {
    [ ! -e /sys/fs/selinux/enforce ] || chcon -h -t container_file_t -l s0 "./$name" 2>/dev/null </dev/null
}

create_directory() {
    if [ -d "$parent/$name" ]; then
        echo result=exists
    # A missing parent may be a disk that is not mounted, and the load would then land on the root disk.
    elif ! cd -P "$parent" 2>/dev/null; then
        echo result=parent-missing
    # From here on paths are relative to the directory that was checked, so a link made later cannot redirect them.
    elif [ "$(pwd -P)" != "$parent" ] || [ -L "./$name" ]; then
        echo result=symbolic-link
    elif [ -e "./$name" ]; then
        echo result=not-a-directory
    elif ! attempt mkdir -m 700 "./$name"; then
        echo result=failed
    elif ! attempt chown -h "$owner" "./$name"; then
        # Otherwise the next attempt would accept a directory that load cannot write to.
        rmdir "./$name"
        echo result=failed
    else
        # Preflight's selinux check reports a wrong label, with its remedy.
        label_for_selinux
        echo result=created
    fi
}

create_directory
