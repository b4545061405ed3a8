#!/bin/sh
# The steps of an etcd recovery on one host: sh recover.sh ACTION RECOVERY ARGS...
# The last output line is `stressor-recover RECOVERY ACTION done|refused|failed|held DETAIL`. Without it the result
# is unknown. Needs POSIX sh, systemctl, systemd-run, flock and timeout.
# Nothing is deleted. Each step verifies a process immediately before it kills it.

unset TMOUT BASH_ENV ENV CDPATH GREP_OPTIONS
LC_ALL=C
PATH=$PATH:/usr/sbin:/usr/bin:/sbin:/bin:/usr/local/sbin:/usr/local/bin
export LC_ALL PATH
IFS=' 	
'
set -f
umask 077
STATE=${0%/*}/recover

reply() {
    how=$1
    shift
    echo "stressor-recover $id $verb $how $*"
    case $how in done) exit 0 ;; refused) exit 3 ;; held) exit 5 ;; esac
    exit 4
}

# read_clock -> NOW: centiseconds since boot.
read_clock() {
    read -r no_u _ </proc/uptime
    NOW=$((${no_u%.*} * 100 + 1${no_u#*.} - 100))
}

pause() { sleep 0.1 2>/dev/null || sleep 1; }

require_numbers() {
    for nu_word; do
        case $nu_word in '' | *[!0-9]* | ?????????????????????*) reply refused "not a number: $nu_word" ;; esac
    done
}

# Run one step at a time. The kernel releases the lock when the step's last process exits, so a step whose SSH
# session broke still blocks others until it ends.
lock_host() {
    mkdir -p "$STATE" || reply failed "cannot write to $STATE"
    command -v flock >/dev/null || reply refused "flock is missing"
    exec 9>>"$STATE/turn"
    read_clock
    tu_end=$((NOW + 1000))
    until flock -n 9; do
        read_clock
        [ "$NOW" -lt "$tu_end" ] || reply held "another step is running on this host"
        pause
    done
}

# read_lease -> OWNER LEFT SPAN UNIT: the recovery that holds the host, seconds left, lease length, and the unit.
read_lease() {
    OWNER='' SPAN='' UNIT='' le_until=''
    [ ! -s "$STATE/lease" ] || read -r OWNER le_until SPAN UNIT <"$STATE/lease"
    read_clock
    LEFT=$((${le_until:-0} - NOW / 100))
}

# Refuse if another recovery holds the host.
require_no_other_lease() {
    read_lease
    [ -z "$OWNER" ] || [ "$OWNER" = "$id" ] || [ "$LEFT" -le 0 ] ||
        reply held "by recovery $OWNER, for $LEFT s more"
}

# Require and renew our lease. After the timer has fired the unit runs again, so the plan is out of date.
renew_lease() {
    read_lease
    [ "$OWNER" = "$id" ] || reply refused "the host is not held by this recovery"
    [ "$LEFT" -gt 0 ] || reply refused "its timer has fired: the unit was started again"
    arm_timer "$SPAN" "$UNIT"
    require_not_delayed
}

# Refuse a step that has been delayed for 20 s: the controller may no longer wait for it.
require_not_delayed() {
    read_clock
    [ "$((NOW - BEGAN))" -lt 2000 ] || reply refused "this step was delayed for more than 20 s"
}

# arm_timer SECONDS UNIT: renew the fail-safe timer. The new one is armed before the old one is cancelled.
arm_timer() {
    old=''
    [ ! -s "$STATE/timer" ] || read -r old <"$STATE/timer"
    new=stressor-recover-$id-$NOW-$$
    systemd-run --quiet --unit="$new" --on-active="$1" --timer-property=AccuracySec=1s \
        systemctl start --no-block "$2" >/dev/null 2>&1 9>&- ||
        reply failed "systemd-run could not arm the fail-safe timer"
    write_state timer "$new"
    write_state lease "$id $((NOW / 100 + $1)) $1 $2"
    [ -z "$old" ] || systemctl stop "$old.timer" >/dev/null 2>&1
}

write_state() {
    if echo "$2" >"$STATE/$1.new" && mv -f "$STATE/$1.new" "$STATE/$1"; then return; fi
    reply failed "cannot write to $STATE"
}

# read_stat PID -> P_STATE P_PARENT P_START; false if unreadable. Uses only builtins: if the host cannot fork or its
# disk hangs, an external program would make every process appear gone.
read_stat() {
    P_STATE='' P_PARENT='' P_START=''
    { read -r fa_all <"/proc/$1/stat"; } 2>/dev/null || return 1
    # The process name may contain brackets and spaces. The numeric fields follow the last bracket.
    # shellcheck disable=SC2086
    set -- ${fa_all##*\) }
    [ "$#" -ge 20 ] || return 1
    P_STATE=$1 P_PARENT=$2 P_START=${20}
}

# is_same_process PID START EXE: true if the pid is still that process. Its executable may have been upgraded meanwhile.
is_same_process() {
    read_stat "$1" && [ "$P_START" = "$2" ] || return 1
    sa_exe=$(readlink "/proc/$1/exe" 2>/dev/null)
    [ "${sa_exe% (deleted)}" = "${3% (deleted)}" ]
}

# A killed process with threads in disk wait has a zombie main thread, but keeps its sockets and locks.
has_exited() {
    [ -e "/proc/$1" ] || return 0
    read_stat "$1" || return 1
    [ "$P_START" = "$2" ] || return 0
    [ "$P_STATE" = Z ] || return 1
    # shellcheck disable=SC2046
    set -- $(ls "/proc/$1/task" 2>/dev/null)
    [ "$#" -le 1 ]
}

# wait_for_exit SECONDS PID START
wait_for_exit() {
    read_clock
    go_end=$((NOW + $1 * 100))
    until has_exited "$2" "$3"; do
        read_clock
        [ "$NOW" -lt "$go_end" ] || return 1
        pause
    done
}

# kill_process GRACE PID START EXE: send SIGTERM, then SIGKILL, verifying the process before each.
kill_process() {
    is_same_process "$2" "$3" "$4" && kill -TERM "$2" 2>/dev/null
    wait_for_exit "$1" "$2" "$3" && return
    is_same_process "$2" "$3" "$4" && kill -KILL "$2" 2>/dev/null
    wait_for_exit 10 "$2" "$3"
}

# holds_lock PID FILE: true if the process holds the lock on the file, rather than waiting for it.
holds_lock() {
    # shellcheck disable=SC2046
    set -- "$1" $(ls -di -- "$2" 2>/dev/null)
    [ "$#" -ge 2 ] &&
        grep -q "^[0-9]*: FLOCK  *ADVISORY  *WRITE  *$1 [0-9a-f]*:[0-9a-f]*:$2 " /proc/locks
}

# list_listeners PORT: the inodes of the sockets that listen on it.
list_listeners() {
    li_port=$(printf %04X "$1")
    grep -h ":$li_port [0-9A-F]*:0000 0A " /proc/net/tcp /proc/net/tcp6 2>/dev/null |
        while read -r _ _ _ _ _ _ _ _ _ li_inode _; do echo "$li_inode"; done
}

# list_owned_listeners PID PORT...: the inodes of the process's listening sockets on these ports. Other processes may
# use the same port on another address.
list_owned_listeners() {
    do_own=$(ls -l "/proc/$1/fd" 2>/dev/null)
    shift
    for do_port; do
        for do_inode in $(list_listeners "$do_port"); do
            case $do_own in *"socket:[$do_inode]"*) echo "$do_inode" ;; esac
        done
    done
}

# list_blocked_threads PID HOW: the threads that are `stopped`, or blocked on a `disk` or `pipe`, each with its context
# switch count. An unchanged entry in a later call is the same wait.
list_blocked_threads() (
    cd "/proc/$1/task" 2>/dev/null || exit
    set +f
    # One grep for all threads: a shell reads a status file byte by byte, or once for each line.
    grep -EHs '^(State|voluntary_ctxt_switches):' [0-9]*/status | while read -r wa_name wa_value _; do
        case $wa_name in *:State:) wa_state=$wa_value && continue ;; esac
        wa_tid=${wa_name%%/*} wa_where=''
        { read -r wa_where <"$wa_tid/wchan"; } 2>/dev/null
        case $2:$wa_state:$wa_where in
            stopped:[Tt]:* | stopped:*refrigerator | stopped:*freezer_trap | disk:D:* | pipe:*pipe_write)
                echo "$wa_tid:$wa_value"
                ;;
        esac
    done
)

# is_still_wedged HOW PID PEER_PORT: true if the evidence from the diagnosis is still present. A disk may have
# recovered.
is_still_wedged() {
    case $1 in
        # Repeating this proof would take three full-length reads.
        silence) return 0 ;;
        # Not a wedge: the operator has named a member without the cluster's data, and all others have just served.
        set-aside) return 0 ;;
        queue)
            st_port=$(printf %04X "$3")
            grep -q ":$st_port [0-9A-F]*:0000 0A [0-9A-F]*:0*[1-9A-F]" /proc/net/tcp /proc/net/tcp6 2>/dev/null
            return
            ;;
    esac
    st_first=$(list_blocked_threads "$2" "$1")
    [ "$1" = stopped ] || sleep 2
    st_second=$(list_blocked_threads "$2" "$1")
    st_unchanged=$(printf '%s\n' "$st_first" "$st_second" | sort | uniq -d)
    [ -n "$st_unchanged" ]
}

# wait_for_close SECONDS INODE...: true once these sockets are closed. A child process may still hold them.
wait_for_close() {
    read_clock
    cl_end=$((NOW + $1 * 100))
    shift
    for cl_inode; do
        while grep -q "0000 0A .* $cl_inode " /proc/net/tcp /proc/net/tcp6 2>/dev/null; do
            read_clock
            [ "$NOW" -lt "$cl_end" ] || return 1
            pause
        done
    done
}

# count_written_pages: how many pages the kernel has written to disks, since boot.
count_written_pages() { grep -s '^nr_written ' /proc/vmstat; }

# probe_write FOLDER SECONDS MOST: true if a write to the folder's storage finished within SECONDS. The write may queue
# behind others for up to MOST seconds while they progress; the caller then retries.
probe_write() {
    (
        # Write next to the data directory, on the same file system. If the directory is a mount point, touch and sync
        # it: a frozen file system with nothing to write would report success.
        if [ "$(stat -c %d -- "$1")" = "$(stat -c %d -- "${1%/*}/")" ]; then
            exec dd if=/dev/zero of="${1%/*}/.stressor-probe" bs=4096 count=1 conv=notrunc,fsync
        fi
        touch -- "$1" && exec sync -f "$1"
    ) >/dev/null 2>&1 9>&- &
    fl_child=$!
    read_clock
    fl_start=$NOW fl_next=$((NOW + $2 * 100)) fl_done=$(count_written_pages)
    # A child in disk wait cannot be killed, so it is left behind.
    while read_stat "$fl_child" && [ "$P_STATE" != Z ]; do
        pause
        read_clock
        [ "$NOW" -ge "$fl_next" ] || continue
        fl_before=$fl_done fl_next=$((NOW + 100)) fl_done=$(count_written_pages)
        [ "$fl_done" != "$fl_before" ] || reply failed "the storage of $1 did not respond within $2 s"
        [ "$((NOW - BEGAN))" -lt "$(($3 * 100))" ] || reply failed "the storage of $1 is busy for more than $3 s"
    done
    read_clock
    wait "$fl_child" || reply failed "the storage of $1 is not writable"
    [ "$((NOW - fl_start))" -lt "$(($2 * 100))" ]
}

do_probe() {
    require_numbers "$2" "$3"
    # With a trailing slash, the directory would be its own parent.
    set -- "${1%"${1##*[!/]}"}" "$2" "$3"
    [ -d "$1" ] || reply refused "no such directory: $1"
    until probe_write "$@"; do
        [ "$((NOW - BEGAN))" -lt "$(($3 * 100))" ] || reply failed "the storage of $1 is busy for more than $3 s"
    done
    reply "done" flushed
}

do_hold() {
    require_numbers "$1"
    require_no_other_lease
    arm_timer "$1" "$2"
    reply "done" "held for $1 s at a time"
}

do_stop() {
    require_numbers "$2"
    renew_lease
    if [ "$2" -eq 0 ]; then
        # The unit is etcd itself, and had no process during the diagnosis.
        st_main=$(systemctl show -p MainPID "$1" 2>/dev/null)
        [ "$st_main" = MainPID=0 ] || reply "done" "stopped nothing: it may run again, ${st_main:-no answer}"
        systemctl stop --no-block "$1" >/dev/null 2>&1 || reply failed "systemctl stop failed"
        reply "done" "stopped, or about to be"
    fi
    timeout "$2" systemctl stop "$1" >/dev/null 2>&1
    st_now=$(systemctl is-active "$1" 2>/dev/null)
    case $st_now in inactive | failed) reply "done" "stopped" ;; esac
    reply failed "the unit is ${st_now:-in an unknown state}"
}

# GRACE CLIENT_PORT PEER_PORT DB PID START EXE HOW [SHIM_PID SHIM_START SHIM_EXE]
do_end() {
    require_numbers "$1" "$2" "$3" "$5" "$6" ${9+"$9" "${10}"}
    renew_lease
    en_grace=$1 en_client=$2 en_peer=$3 en_db=$4 en_pid=$5 en_start=$6 en_exe=$7 en_how=$8
    shift 8
    [ -e "/proc/$en_pid" ] || reply "done" "ended before this step"
    read_stat "$en_pid"
    [ "$P_START" = "$en_start" ] || reply refused "pid $en_pid is another process now"
    en_parent=$P_PARENT
    ! has_exited "$en_pid" "$en_start" || reply "done" "ended before this step"
    is_same_process "$en_pid" "$en_start" "$en_exe" || reply refused "pid $en_pid does not run $en_exe"
    holds_lock "$en_pid" "$en_db" || reply refused "pid $en_pid does not hold the lock on $en_db"
    en_sockets=$(list_owned_listeners "$en_pid" "$en_client" "$en_peer")
    [ -n "$en_sockets" ] || reply refused "pid $en_pid does not listen on etcd's ports"
    is_still_wedged "$en_how" "$en_pid" "$en_peer" || reply refused "pid $en_pid is not stuck any more"
    require_not_delayed
    # If the unit is etcd itself, systemd would restart it immediately, ahead of the other members.
    [ "$(systemctl show -p MainPID "$UNIT" 2>/dev/null)" != "MainPID=$en_pid" ] ||
        systemctl stop --no-block "$UNIT" >/dev/null 2>&1
    kill_process "$en_grace" "$en_pid" "$en_start" "$en_exe" ||
        reply failed "pid $en_pid survived SIGKILL, state $P_STATE: its storage hangs"
    # shellcheck disable=SC2086
    wait_for_close 5 $en_sockets || reply failed "pid $en_pid has exited, but another process still holds its ports"
    en_message="ended pid $en_pid"
    if [ "$#" -eq 3 ] && [ "$1" = "$en_parent" ] && is_same_process "$1" "$2" "$3"; then
        kill_process 1 "$1" "$2" "$3"
        en_message="$en_message and its shim $1"
    fi
    reply "done" "$en_message"
}

# GRACE PID START EXE
do_end_api() {
    require_numbers "$1" "$2" "$3"
    renew_lease
    ! has_exited "$2" "$3" || reply "done" "ended before this step"
    is_same_process "$2" "$3" "$4" || reply refused "pid $2 does not run $4"
    kill_process "$1" "$2" "$3" "$4" || reply failed "pid $2 survived SIGKILL"
    reply "done" "ended pid $2"
}

do_socket() {
    renew_lease
    [ -S "$1" ] || reply "done" "socket is not there"
    # 00010000: it listens (__SO_ACCEPTCON). A table that could not be read does not show that the socket is stale.
    so_listeners=$(grep -aF ' 00010000 ' /proc/net/unix)
    [ "$?" -le 1 ] || reply failed "cannot read /proc/net/unix"
    so_state=$(printf '%s\n' "$so_listeners" | {
        while read -r _ _ _ _ _ _ _ so_path; do
            case $so_path in "$1" | "/var$1" | "${1#/var}") exit ;; esac
        done
        echo stale
    })
    [ "$so_state" = stale ] || reply "done" "socket is served, and left alone"
    so_aside=$1.stressor-$(date -u +%Y%m%dT%H%M%SZ)
    mv -- "$1" "$so_aside" || reply failed "cannot be moved"
    reply "done" "socket moved to $so_aside"
}

do_start() {
    require_no_other_lease
    # systemd refuses to start a unit that failed too often until it is reset.
    systemctl reset-failed "$1" >/dev/null 2>&1
    systemctl start --no-block "$1" >/dev/null 2>&1 9>&- || reply failed "systemctl start failed"
    reply "done" started
}

do_release() {
    read_lease
    [ "$OWNER" = "$id" ] || reply "done" "released before"
    re_now=$(systemctl is-active "$1" 2>/dev/null)
    case $re_now in
        active | activating | reloading) ;;
        *) reply refused "$1 is ${re_now:-unknown}: its timer stays" ;;
    esac
    write_state lease ''
    old=''
    [ ! -s "$STATE/timer" ] || read -r old <"$STATE/timer"
    [ -z "$old" ] || systemctl stop "$old.timer" >/dev/null 2>&1
    write_state timer ''
    reply "done" released
}

do_continue() {
    require_numbers "$1" "$2"
    require_no_other_lease
    is_same_process "$1" "$2" "$3" || reply refused "pid $1 is another process now"
    kill -CONT "$1" || reply failed "cannot signal pid $1"
    reply "done" "continued pid $1"
}

do_drain() {
    require_numbers "$1" "$2"
    require_no_other_lease
    is_same_process "$1" "$2" "$3" || reply refused "pid $1 is another process now"
    # Include the recovery id: the reader of an earlier recovery may still be exiting under its name.
    dr_unit=stressor-drain-$1-$2-$id
    if [ "$(systemctl is-active "$dr_unit" 2>/dev/null)" != active ]; then
        systemd-run --quiet --collect --unit="$dr_unit" sh "$0" read-log "$id" "$1" "$2" "$3" >/dev/null 2>&1 9>&- ||
            reply failed "systemd-run failed"
    fi
    reply "done" "draining into $STATE/etcd-$1-$2.log"
}

# Runs in the transient unit: read until etcd closes the pipe. The first 16 MiB of each stream are saved, and the rest
# is discarded.
read_log() {
    for rl_fd in 1 2; do
        [ -p "/proc/$1/fd/$rl_fd" ] || continue
        {
            is_same_process "$1" "$2" "$3" || exit 3
            head -c 16777216 >>"$STATE/etcd-$1-$2.log"
            exec cat >/dev/null
        } <"/proc/$1/fd/$rl_fd" &
    done
    wait
}

# call_gateway LIMIT GATEWAY CA CERT KEY PATH BODY -> ANSWER of etcd's JSON gateway; false when there is none.
call_gateway() {
    require_numbers "${2##*:}"
    ANSWER=$(curl -q -g -sS --noproxy '*' --max-time "$1" --cacert "$3" --cert "$4" --key "$5" \
        -d "$7" "https://$2$6" 2>/dev/null)
    # curl is not installed.
    if [ "$?" -ge 126 ]; then
        ANSWER=$(printf 'POST %s HTTP/1.0\r\nUser-Agent: stressor\r\nContent-Length: %s\r\n\r\n%s' "$6" "${#7}" "$7" |
            timeout "$1" openssl s_client -quiet -verify_return_error -CAfile "$3" -cert "$4" -key "$5" \
                -connect "$2" 2>/dev/null)
    fi
    # Error responses have "error" until etcd 3.5, and "code" since 3.6.
    case $ANSWER in '' | *'"error"'* | *'"code":'*) return 1 ;; *'{'*) return 0 ;; esac
    return 1
}

# GATEWAY CA CERT KEY: a linearizable read of the first key, if any.
do_read() {
    call_gateway 3 "$@" /v3/kv/range '{"key":"AA==","range_end":"AA==","limit":"1","keys_only":true}' ||
        reply failed "the linearizable read failed"
    reply "done" "read"
}

# ADDRESS CA CERT KEY: check /readyz of this host's API server, under the name that all API server certificates have.
do_ready() {
    require_numbers "${1##*:}"
    ry_response=$(curl -q -sS --noproxy '*' --max-time 5 --resolve "kubernetes:${1##*:}:${1%:*}" \
        ${2:+--cacert "$2"} ${3:+--cert "$3" --key "$4"} "https://kubernetes:${1##*:}/readyz" 2>&1)
    # curl is not installed.
    if [ "$?" -ge 126 ]; then
        ry_response=$(printf 'GET /readyz HTTP/1.0\r\nUser-Agent: stressor\r\nHost: kubernetes\r\n\r\n' |
            timeout 5 openssl s_client -quiet -partial_chain -verify_return_error ${2:+-CAfile "$2"} \
                ${3:+-cert "$3" -key "$4"} -connect "$1" 2>/dev/null)
    fi
    ry_last=$(echo "$ry_response" | tail -n 1)
    [ "$ry_last" != ok ] || reply "done" ready
    ry_why=$(echo "$ry_response" | grep '^\[-]' | tr '\n' ' ')
    reply failed "${ry_why:-${ry_last:-no answer}}"
}

do_compact() {
    require_no_other_lease
    call_gateway 10 "$@" /v3/maintenance/status '{}' || reply failed "the status request failed"
    co_revision=${ANSWER#*\"revision\":\"}
    co_revision=${co_revision%%\"*}
    require_numbers "$co_revision"
    call_gateway 50 "$@" /v3/kv/compaction "{\"revision\":\"$co_revision\",\"physical\":true}" ||
        case $ANSWER in *'has been compacted'*) ;; *) reply failed "the compaction failed or timed out" ;; esac
    reply "done" "compacted at $co_revision"
}

do_defrag() {
    require_no_other_lease
    call_gateway 120 "$@" /v3/maintenance/defragment '{}' || reply failed "the defragmentation failed or timed out"
    reply "done" defragmented
}

# GATEWAY CA CERT KEY MEMBER...
do_disarm() {
    di_at=$1 di_ca=$2 di_cert=$3 di_key=$4
    shift 4
    require_numbers "$@"
    for di_member; do
        di_body="{\"action\":\"DEACTIVATE\",\"memberID\":\"$di_member\",\"alarm\":\"NOSPACE\"}"
        call_gateway 20 "$di_at" "$di_ca" "$di_cert" "$di_key" /v3/maintenance/alarm "$di_body" ||
            reply failed "cannot clear the alarm of member $di_member"
    done
    reply "done" disarmed
}

# `load_recovery_script` inserts replace.sh here.
verb=$1 id=$2
case $id in '' | *[!a-z0-9-]*) echo "usage: recover.sh ACTION RECOVERY ARGS..." >&2; exit 2 ;; esac
shift 2
read_clock
BEGAN=$NOW
case $verb in
    probe | hold | stop | end | end-api | socket | start | release | continue | drain) lock_host ;;
    prepare | halt | remove | aside | add | finish) lock_host ;;
    read | ready | read-log | compact | defrag | disarm | promote) ;;
    *) echo "no such step: $verb" >&2; exit 2 ;;
esac
case $verb in
    end-api) do_end_api "$@" ;;
    read-log) read_log "$@" ;;
    *) "do_$verb" "$@" ;;
esac
