# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# Helpers for the guard and the one-shot kill: clock, process state and text. POSIX sh plus `[ -ef ]`, which dash,
# busybox ash and bash support. Results are returned in upper-case variables, because command substitution forks, and an
# overloaded host may be unable to fork.

# A hardened profile exports TMOUT, and bash's read would then report a false end of file.
unset TMOUT BASH_ENV ENV CDPATH GREP_OPTIONS
LC_ALL=C
PATH=/usr/sbin:/usr/bin:/sbin:/bin:/usr/local/sbin:/usr/local/bin:$PATH
export LC_ALL PATH
IFS=' 	
'
BLANKS=$IFS NEWLINE=${IFS#??}
umask 077
# Globbing is off, except where a function enables it for one loop.
set -f

# Detect read -t. dash returns 2 for an unknown option, and other shells return 1 at end of file.
READ_T=yes
# shellcheck disable=SC3045
{ read -r -t 1 lib_x </dev/null; } 2>/dev/null
[ $? -eq 2 ] && READ_T=no
# Shells with -t also have -d, which stays usable if READ_T is disabled later.
READ_D=$READ_T
# The option of `read` for a number of bytes. With -n, bash reads a page and seeks back, and the kernel then generates
# the file again. With -N it reads only what it needs, but other shells lack that option.
READ_BYTES=-n
[ -z "${BASH_VERSION:-}" ] || READ_BYTES=-N

# now -> NOW: uptime in centiseconds, the unit of start times in /proc/PID/stat (USER_HZ is 100 on Linux). It includes
# suspend and ignores clock changes. A malformed file is a fatal error, and the EXIT trap then kills the load.
now() {
    read -r now_u lib_x </proc/uptime
    NOW=$((${now_u%.*} * 100 + 1${now_u#*.} - 100))
}

# parse_centiseconds TEXT -> CENTIS, or false when TEXT is not a plain number of seconds below 10^8.
parse_centiseconds() {
    case $1 in '' | .* | *. | *[!0-9.]* | *.*.* | ?????????????*) return 1 ;; esac
    ce_i=${1%%.*} ce_f=00
    case $1 in *.*) ce_f=${1#*.}00 ;; esac
    case $ce_i in ?????????*) return 1 ;; esac
    while [ "${#ce_f}" -gt 2 ]; do ce_f=${ce_f%?}; done
    while [ "${ce_i#0}" != "$ce_i" ] && [ -n "${ce_i#?}" ]; do ce_i=${ce_i#0}; done
    CENTIS=$((ce_i * 100 + 1$ce_f - 100))
}

# token TEXT -> TOKEN: one word of at most 64 safe characters, or "-" if TEXT is empty.
token() {
    TOKEN='' tk_rest=$1
    case $1 in *[!A-Za-z0-9._:+/@-]*) ;; *) [ "${#1}" -gt 64 ] || TOKEN=$1 tk_rest='' ;; esac
    while [ -n "$tk_rest" ] && [ "${#TOKEN}" -lt 64 ]; do
        tk_tail=${tk_rest#?}
        tk_c=${tk_rest%"$tk_tail"}
        case $tk_c in [A-Za-z0-9._:+/@-]) ;; *) tk_c=_ ;; esac
        TOKEN=$TOKEN$tk_c tk_rest=$tk_tail
    done
    [ -n "$TOKEN" ] || TOKEN=-
}

# is_run_id TEXT: true for a valid run ID, which is safe in paths and patterns.
is_run_id() {
    case $1 in '' | all | [!a-z0-9]* | *[!a-z0-9-]*) return 1 ;; esac
    [ "${#1}" -le 63 ]
}

# line FILE -> LINE: its first line; false when it cannot be read or is empty.
line() {
    LINE=''
    { IFS= read -r LINE <"$1"; } 2>/dev/null || [ -n "$LINE" ]
}

# find_line FILE TEXT TEST: call the function TEST with the fields of each line that contains TEXT, until it is true.
# Returns 0 if it was, 1 if not, and 2 if the file is unreadable or empty. TEST must not call find_line.
# bash reads the file at once: it seeks after each line, and the kernel then generates the table again from its start.
find_line() {
    fn_status=2 fn_table=''
    if [ -z "${BASH_VERSION:-}" ]; then
        { while IFS= read -r fn_line; do
            fn_status=1
            # shellcheck disable=SC2086
            case $fn_line in *"$2"*) "$3" $fn_line && return 0 ;; esac
        done <"$1"; } 2>/dev/null
        return $fn_status
    fi
    # shellcheck disable=SC3045
    { IFS= read -r -d '' fn_table <"$1"; } 2>/dev/null
    case $fn_table in '') return 2 ;; *"$2"*) ;; *) return 1 ;; esac
    IFS=$NEWLINE
    for fn_line in $fn_table; do
        IFS=$BLANKS
        # shellcheck disable=SC2086
        case $fn_line in *"$2"*) "$3" $fn_line && return 0 ;; esac
    done
    IFS=$BLANKS
    return 1
}

# put FILE TEXT: write with builtins only. False on failure.
put() {
    { echo "$2" >"$1"; } 2>/dev/null
}

# tombstone REASON: prevent this run from starting load, arming or sending heartbeats here again. The first reason and
# time are kept.
tombstone() {
    line "$DIR/tombstone" && return 0
    put "$DIR/tombstone" "$1" || return 1
    now
    put "$DIR/stopped" "$NOW"
}

# pstat BASE -> P_COMM P_STATE P_PPID P_START P_CPU (its CPU time counters). BASE is /proc/PID or /proc/PID/task/TID.
# A process name may contain parentheses, spaces and newlines.
pstat() {
    P_COMM='' P_STATE='' P_PPID='' P_START='' ps_all=''
    { while IFS= read -r ps_line; do ps_all="$ps_all $ps_line"; done <"$1/stat"; } 2>/dev/null
    case $ps_all in *\(*\)\ *) ;; *) return 1 ;; esac
    # Removing the longest match of a pattern would take bash several times as long as the rest of this function.
    ps_head=${ps_all%\)*}
    P_COMM=${ps_head#*\(}
    # shellcheck disable=SC2086
    set -- ${ps_all#"$ps_head)"}
    [ "$#" -ge 20 ] || return 1
    P_STATE=$1 P_PPID=$2 P_START=${20} P_CPU=${12},${13},${14},${15}
}

# read_parent PID -> P_STATE P_PPID. Reads only the first 32 bytes if possible: some shells make two system calls per
# byte, and main checks its five children often.
read_parent() {
    ki_head=''
    # shellcheck disable=SC2229
    [ "$READ_D" = no ] || { read -r "$READ_BYTES" 32 ki_head <"/proc/$1/stat"; } 2>/dev/null
    # shellcheck disable=SC2086
    set -- "$1" ${ki_head##*\) }
    # A following field shows that both values are complete.
    [ "$#" -ge 4 ] || { pstat "/proc/$1"; return; }
    P_STATE=$2 P_PPID=$3
}

# is_child_alive PID: true if this child is alive. `kill -0` would accept a zombie, which dash does not reap while it
# runs only builtins. A reused PID has a different parent.
is_child_alive() {
    read_parent "$1" && [ "$P_PPID" = "$ME" ] && case $P_STATE in Z | X | x) false ;; esac
}

# pid_of BASE -> PID: the process ID, also for a thread.
pid_of() {
    PID=${1#/proc/}
    PID=${PID%%/*}
}

# is_alive BASE: pstat, but false for a zombie.
is_alive() {
    pstat "$1" && case $P_STATE in Z | X | x) false ;; esac
}

# is_same_process BASE START: true if the same process or thread is still alive and not a zombie.
is_same_process() {
    is_alive "$1" && [ "$P_START" = "$2" ]
}

# is_pid_file_alive FILE -> HOLDER (its PID): true if "PID START" in FILE is a running process.
is_pid_file_alive() {
    line "$1" || return 1
    HOLDER=${LINE%% *}
    case $HOLDER in '' | *[!0-9]*) return 1 ;; esac
    is_same_process "/proc/$HOLDER" "${LINE##* }"
}

# identify_self -> ME, ME_START: the current process. In a background child, $$ is the parent's PID.
identify_self() {
    line /proc/self/stat
    ME=${LINE%% *}
    pstat "/proc/$ME"
    ME_START=$P_START
}

# has_pid_headroom DIR: true if the pids cgroup allows three more tasks, or is unreadable.
has_pid_headroom() {
    line "$1/pids.max" || return 0
    ro_max=$LINE
    case $ro_max in '' | *[!0-9]*) return 0 ;; esac
    line "$1/pids.current" || return 0
    [ $((LINE + 3)) -le "$ro_max" ]
}

# can_fork: check before forking. A failed fork ends dash and ash at once, and bash after 15 s of retries.
can_fork() {
    read_own_cgroups
    for cf_dir in ${PIDS_MNT:+"$PIDS_MNT$OWN_PIDS"} ${V2_MNT:+"$V2_MNT$OWN_V2"}; do
        while :; do
            has_pid_headroom "$cf_dir" || return 1
            case $cf_dir in "$PIDS_MNT" | "$V2_MNT" | / | '' | "$PIDS_MNT/" | "$V2_MNT/") break ;; esac
            cf_dir=${cf_dir%/*}
        done
    done
    line /proc/loadavg || return 0
    # shellcheck disable=SC2086
    set -- $LINE
    cf_tasks=${4#*/}
    for cf_file in threads-max pid_max; do
        LINE=${TASKS_MAX:-}
        [ -n "$LINE" ] || line "/proc/sys/kernel/$cf_file" || continue
        # A single digit is a truncated read by a byte-wise shell, not a real limit.
        [ "${#LINE}" -le 1 ] || [ $((cf_tasks + 50)) -lt "$LINE" ] || return 1
    done
}

# tasks_max -> TASKS_MAX: the host's task limit, or empty. A sysctl file answers only the first read, so byte-wise
# shells get one digit. Use cat while forking is still safe.
tasks_max() {
    TASKS_MAX=''
    for tm_file in threads-max pid_max; do
        tm_text=$(cat "/proc/sys/kernel/$tm_file" 2>/dev/null)
        case $tm_text in '' | *[!0-9]*) continue ;; esac
        [ -n "$TASKS_MAX" ] && [ "$TASKS_MAX" -le "$tm_text" ] || TASKS_MAX=$tm_text
    done
}

# detect_timeout -> LIMIT: a timeout prefix for forked commands. Forks. Scans do not use it, because the timeout of
# uutils adds up to 100 ms to each command (uutils/coreutils#11615).
detect_timeout() {
    LIMIT=''
    if command -v timeout >/dev/null 2>&1 && timeout -s KILL 3 true 2>/dev/null; then
        LIMIT='timeout -s KILL 3'
    fi
}

# pause SECONDS: sleep, without a fork if read has -t (descriptor 9 is a FIFO with no writer). If dash cannot fork, it
# busy-waits for 0.1 s, so long-running loops must check `can_wait` first.
pause() {
    if [ "$READ_T" = yes ]; then
        # shellcheck disable=SC3045
        read -r -t "$1" lib_x <&9
    elif can_fork; then
        sleep "$1"
    else
        now
        pa_until=$((NOW + 10))
        while [ "$NOW" -lt "$pa_until" ]; do now; done
    fi
    return 0
}

# can_wait: true if `pause` can sleep instead of busy-waiting.
can_wait() {
    [ "$READ_T" = yes ] || can_fork
}

# exec_shell_with_timeout SCRIPT ARG...: if read has no -t, exec a shell that has it. Returns if there is none.
exec_shell_with_timeout() {
    [ "$READ_T" = no ] && [ -r "$1" ] || return 0
    if command -v bash >/dev/null 2>&1; then exec bash "$@"; fi
    if command -v busybox >/dev/null 2>&1; then exec busybox ash "$@"; fi
}
