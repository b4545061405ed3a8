# shellcheck shell=sh
# Print the mounts behind a path; mounts.py describes the output.
# $1: `load` or `etcd`. $2: the load's directory, or etcd_data_dir (may be empty).
# $3: the directory that holds proc, etc and var; empty on a real host.
kind=$1 directory=$2 root=$3 wal_is_open=''
export LC_ALL=C

# print_mount 'MAJ:MIN SOURCE': the mount, then the devices and NVMe transports below it.
print_mount() {
    [ -n "$1" ] || return 0
    printf 'mount=%s\n' "$1"
    device=${1##* }
    case $device in /dev/*) ;; *) return 0 ;; esac
    names=$(lsblk --inverse --noheadings --list --output KNAME "${device%%\[*}") || return 0
    for name in $names; do
        block=/sys/class/block/$name
        readlink -f "$block"
        cat "$block/device/transport" "$block"/device/nvme*/transport 2>/dev/null
    done | sed 's/^/below=/'
}

# Of several mounts on one directory, findmnt lists the visible one last.
print_mount_of() {
    print_mount "$(findmnt --noheadings --output MAJ:MIN,SOURCE --target "$1" | tail -n 1)"
}

print_path() {
    printf 'path=%s\n' "$1"
    case $1 in /*) print_mount_of "$1" ;; esac
}

# find_existing PATH: PATH, or its nearest ancestor that exists. A dangling symlink exists.
find_existing() {
    while [ ! -e "$1" ] && [ ! -L "$1" ]; do set -- "$(dirname "$1")"; done
    printf '%s\n' "$1"
}

# is_absent PATH: false if permissions may be hiding it.
is_absent() {
    ancestor=$(find_existing "$1")
    [ "$ancestor" != "$1" ] && [ -x "$ancestor" ]
}

# print_open_files PROCESS: the WAL and db files that it has open. The kernel's record holds however
# the directory was configured, and in any mount namespace. Fails if no WAL file is open.
print_open_files() {
    status=1
    # shellcheck disable=SC2010 # one ls reads thousands of links
    files=$(ls -ln "$1/fd" 2>/dev/null |
        grep -E ' -> /.*/([0-9a-f]{16}-[0-9a-f]{16}\.wal|member/snap/db)$')
    while IFS= read -r line; do
        [ -n "$line" ] || continue
        file=${line#* -> } fd=${line%% -> *}
        id=$(sed -n 's/^mnt_id:[[:space:]]*//p' "$1/fdinfo/${fd##* }" 2>/dev/null)
        [ -n "$id" ] || continue # Closed in the meantime.
        case $file in *.wal) status=0 ;; esac
        printf 'path=%s\n' "${file%/*}"
        print_mount "$(findmnt --tab-file "$1/mountinfo" --list --noheadings --nofsroot \
            --output ID,MAJ:MIN,SOURCE | sed -n "s/^ *$id  *//p")"
    done <<END
$files
END
    return "$status"
}

# get_setting FLAG VARIABLE: its values in the text on stdin, which is a command line with one
# argument a line, an environment, a unit, a manifest, or a configuration file in YAML or JSON.
get_setting() {
    tr -d '\r' | sed -E -e '/^[[:space:]]*#/d' -e "/^[ -]*-$1\$/{N;s/\\n[ -]*/=/;}" |
        sed -n -E -e "s/^(.*[^[:alnum:]_-])?-*($1|$2)[\"']?[=: ] *[\"']([^\"']+).*/\\3/p;t" \
            -e "s/^(.*[^[:alnum:]_-])?-*($1|$2)[=: ] *([^\"', #][^\"',]*).*/\\3/p" |
        sed -E 's/ +(#.*|--.*|\\)?$//'
}

# print_configured TEXT [skip]: the WAL directories that these settings name; with `skip`, only
# those that exist on the host.
print_configured() {
    wal=$(printf '%s\n' "$1" | get_setting wal-dir ETCD_WAL_DIR)
    if [ -z "$wal" ]; then
        printf '%s\n' "$1" | get_setting data-dir ETCD_DATA_DIR | while IFS= read -r data; do
            case $data in /*) is_absent "$data/member/wal" || print_path "$data/member/wal" ;; esac
        done
    else
        printf '%s\n' "$wal" | while IFS= read -r path; do
            { [ -n "$2" ] && is_absent "$path"; } || print_path "$path"
        done
    fi
}

# print_process PROCESS: where one etcd writes, or would write once it has opened its WAL.
print_process() {
    if print_open_files "$1"; then
        wal_is_open=yes
        return
    fi
    if ! settings=$({ tr '\000' '\n' <"$1/cmdline" && tr '\000' '\n' <"$1/environ"; } 2>/dev/null); then
        # A process that has exited is no error.
        if grep -Eqs '^State:[[:space:]]+[^ZX[:space:]]' "$1/status"; then print_unreadable "$1"; fi
        return
    fi
    config=$(printf '%s\n' "$settings" | get_setting config-file ETCD_CONFIG_FILE | head -n 1)
    case $config in
        '') ;;
        # etcd ignores flags and variables if it has a configuration file.
        /*) settings=$(cat "$1/root$config") || print_unreadable "$config" ;;
        *) settings=$(cat "$1/cwd/$config") || print_unreadable "$config" ;;
    esac
    print_configured "$settings"
}

print_unreadable() {
    printf 'path=%s\n' "$1"
}

if [ "$kind" = load ]; then
    # A directory that does not exist yet is created on the file system of its parent.
    printf 'path=%s\n' "$directory"
    if is_absent "$directory"; then directory=$(find_existing "$directory"); fi
    print_mount_of "$directory"
else
    if [ -n "$directory" ] && ! is_absent "$directory"; then
        print_path "$directory"
        is_absent "$directory/member/wal" || print_path "$directory/member/wal"
    fi
    # With hidepid, the processes of other users are not listed.
    [ -r "$root/proc/1/comm" ] || print_unreadable /proc
    for comm in "$root"/proc/[0-9]*/comm; do
        { read -r name <"$comm"; } 2>/dev/null || continue # It has exited.
        case $name in etcd | etcd[-_.0-9]* | k3s | k3s-server) print_process "${comm%/comm}" ;; esac
    done
    # A member that is stopped or crash-looping may start during the run. A manifest may name a path
    # inside of the container, which is no error if the open WAL has been found.
    for file in "$root"/etc/kubernetes/manifests/etcd*.yaml "$root"/etc/etcd.env \
        "$root"/etc/default/etcd "$root"/etc/etcd/etcd.conf "$root"/etc/etcd/*.yml \
        "$root"/etc/etcd/*.yaml "$root"/etc/systemd/system/etcd.service \
        "$root"/etc/systemd/system/etcd.service.d/*.conf \
        "$root"/var/lib/rancher/*/server/db/etcd/config; do
        [ -f "$file" ] || continue
        text=$(cat "$file") || print_unreadable "$file"
        print_configured "$text" "${wal_is_open:+skip}"
    done
fi
echo end=mounts
