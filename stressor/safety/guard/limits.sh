# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# Host limits: PSI stalls, disk flush time and etcd fsync latency. Main reads the first two from /proc with builtins. A
# child, which may hang, polls etcd. A limit is enabled only if it is readable during arming. After that, missing data
# also trips the guard.

# parse_limit NAME=ABOVE:WINDOW_S[:SOURCE] -> L_NAME L_ABOVE L_WINDOW (centiseconds) L_URL. False if invalid.
parse_limit() {
    case $1 in *=*:*) ;; *) return 1 ;; esac
    L_NAME=${1%%=*} L_URL='' ls_rest=${1#*=}
    L_ABOVE=${ls_rest%%:*} ls_rest=${ls_rest#*:}
    case $L_NAME in etcd_fsync) L_URL=${ls_rest#*:} ls_rest=${ls_rest%%:*} ;; esac
    parse_centiseconds "$ls_rest" && L_WINDOW=$CENTIS && [ "$L_WINDOW" -ge 100 ] && [ "$L_WINDOW" -le 30000 ] ||
        return 1
    case $L_NAME in
    psi_cpu_some | psi_io_some | psi_io_full | psi_memory_some | psi_memory_full | flush)
        case $L_ABOVE in '' | ??????* | 0* | *[!0-9]*) return 1 ;; esac
        ;;
    etcd_fsync)
        case $L_ABOVE in '' | ????????* | *[!0-9.]*) return 1 ;; esac
        parse_etcd_source "$L_URL"
        ;;
    *) return 1 ;;
    esac
}

# parse_etcd_source SOURCE -> L_URL, its parts, and et_ca, et_cert and et_key. False if invalid. SOURCE is
# http://ADDRESS:PORT/PATH or https://ADDRESS:PORT/PATH,CA[,CERTIFICATE,KEY].
parse_etcd_source() {
    L_URL=${1%%,*} et_ca='' et_cert='' et_key=''
    et_files=${1#"$L_URL"}
    case $et_files in *[!a-zA-Z0-9.,/_@+-]* | *,*,*,*,*) return 1 ;; esac
    case ${L_URL%%://*}$et_files in
    http) ;;
    https,/*,/*,/*)
        et_key=${et_files##*,} et_files=${et_files%,*}
        et_cert=${et_files##*,} et_files=${et_files%,*}
        et_ca=${et_files#,}
        ;;
    https,*,*) return 1 ;;
    https,/*) et_ca=${et_files#,} ;;
    *) return 1 ;;
    esac
    case $L_URL in *://?*:[1-9]*/*) ;; *) return 1 ;; esac
    et_place=${L_URL#*://}
    et_path=/${et_place#*/} et_place=${et_place%%/*}
    et_host=${et_place%:*} et_port=${et_place##*:}
    case $et_host in
    '['*']') et_host=${et_host#?} && et_host=${et_host%?} ;;
    *:*) return 1 ;;
    esac
    case $et_port in '' | *[!0-9]*) return 1 ;; esac
    case $et_host$et_path in /* | *[!a-zA-Z0-9.:/_-]*) return 1 ;; esac
}

# validate_limits ARG...: true if all are valid limits, without duplicates.
validate_limits() {
    lw_seen=' '
    for lw_word in "$@"; do
        parse_limit "$lw_word" || return 1
        case $lw_seen in *" $L_NAME "*) return 1 ;; esac
        lw_seen="$lw_seen$L_NAME "
    done
}

# psi_total NAME -> TOTAL: microseconds stalled since boot. False if unavailable.
psi_total() {
    TOTAL='' pl_kind=${1##*_} pl_file=${1#psi_}
    pl_file=/proc/pressure/${pl_file%_*}
    { while read -r pl_word lib_x lib_x lib_x pl_total; do
        [ "$pl_word" != "$pl_kind" ] || TOTAL=${pl_total#total=}
    done <"$pl_file"; } 2>/dev/null
    case $TOTAL in '' | *[!0-9]*) return 1 ;; esac
}

# psi_over -> OVER: the stalled percentage of the last L_WINDOW, if it reached L_ABOVE. SEEN_<limit> holds earlier
# "NOW/TOTAL" samples, oldest first, about eleven per window. parse_limit has checked the name.
psi_over() {
    psi_total "$L_NAME" || return 1
    eval "po_samples=\$SEEN_$L_NAME"
    # shellcheck disable=SC2086
    set -- $po_samples
    # The newest sample that is at least a window old starts the window.
    while [ "$#" -ge 2 ] && [ $((NOW - ${2%/*})) -ge "$L_WINDOW" ]; do shift; done
    po_last=''
    for po_last in "$@"; do :; done
    if [ -z "$po_last" ] || [ $((NOW - ${po_last%/*})) -ge $((L_WINDOW / 10)) ]; then
        eval "SEEN_$L_NAME=\"\$* \$NOW/\$TOTAL\""
    fi
    [ "$#" -gt 0 ] || return 0
    po_at=$((NOW - ${1%/*})) po_us=$((TOTAL - ${1#*/}))
    [ "$po_at" -ge "$L_WINDOW" ] && [ "$po_us" -ge $((L_ABOVE * 100 * po_at)) ] || return 0
    OVER=$((po_us / (100 * po_at)))
}

# read_flushes -> FLUSHES ("DISK/COUNT/MS" for each disk with completed flushes), FLUSH_WHY (why there are none). Reads
# columns 19 and 20 of diskstats, added in Linux 5.5 (admin-guide/iostats.rst).
read_flushes() {
    FLUSHES='' FLUSH_WHY=no-diskstats
    find_line "${DISKSTATS:-/proc/diskstats}" ' ' note_flushes
    [ -n "$FLUSHES" ]
}

# note_flushes FIELD...: handle one line of diskstats. Always false, so that every line is read.
note_flushes() {
    # Skip devices that are removable or backed by another disk or by memory.
    case ${3:-} in loop* | ram* | zram* | fd* | sr*) return 1 ;; esac
    if [ "$#" -lt 20 ]; then
        [ "$FLUSH_WHY" = no-flush-yet ] || FLUSH_WHY=old-diskstats
        return 1
    fi
    FLUSH_WHY=no-flush-yet
    case ${19}${20},${19} in *,0 | *[!0-9]*,*) ;; *) FLUSHES="$FLUSHES $3/${19}/${20}" ;; esac
    return 1
}

# flush_over -> OVER ("MS:DISK"): a disk whose mean flush time in the window exceeds L_ABOVE ms. Needs at least two
# flushes. Windows do not overlap. A disk that completes no flush is caught by the PSI limits.
flush_over() {
    [ $((NOW - FLUSH_AT)) -ge "$L_WINDOW" ] || return 0
    fo_before="$FLUSHES "
    read_flushes || return 1
    FLUSH_AT=$NOW
    for fo_disk in $FLUSHES; do
        fo_ms=${fo_disk##*/} fo_name=${fo_disk%%/*} fo_n=${fo_disk#*/}
        case " $fo_before" in *" $fo_name/"*) ;; *) continue ;; esac
        fo_old=${fo_before#*"$fo_name"/}
        fo_old=${fo_old%% *}
        fo_n=$((${fo_n%/*} - ${fo_old%/*})) fo_ms=$((fo_ms - ${fo_old#*/}))
        # The kernel's millisecond counter has 32 bits. A window in which it wraps is discarded.
        [ "$fo_n" -ge 2 ] && [ "$fo_ms" -gt $((L_ABOVE * fo_n)) ] || continue
        OVER=$((fo_ms / fo_n)):$fo_name
        return 0
    done
}

# watch_limits: check the limits once a second. Three consecutive read failures also trip the guard.
watch_limits() {
    [ -z "$TRIPPED" ] && [ -n "$LIMITS" ] && [ "$NOW" -ge "$NEXT_LIMITS" ] || return 0
    NEXT_LIMITS=$((NOW + 90)) wl_blind=''
    # shellcheck disable=SC2086
    set -- $LIMITS
    while [ "$#" -ge 3 ]; do
        L_NAME=$1 L_ABOVE=$2 L_WINDOW=$3 OVER=''
        shift 3
        case $L_NAME in
        psi_*) psi_over || wl_blind=$L_NAME ;;
        flush) flush_over || wl_blind=$L_NAME ;;
        esac
        [ -z "$OVER" ] || { trip "$L_NAME:$OVER" && return 0; }
    done
    FAILED_READS=$((FAILED_READS + 1))
    [ -n "$wl_blind" ] || FAILED_READS=0
    [ "$FAILED_READS" -lt 3 ] || trip "$wl_blind:unread"
}

# find_etcd_client -> ETCD_TOOL: the first HTTP client that returns both counts, else ETCD_WHY. bash and grep are
# cheapest. Forks.
find_etcd_client() {
    ETCD_TOOL='' ETCD_WHY=no-tool et_tools='bash busybox curl wget'
    [ -z "$et_ca" ] || ETCD_WHY=no-tls-tool et_tools='curl wget openssl'
    [ -n "$LIMIT" ] || { ETCD_WHY=no-timeout && return 1; }
    for ETCD_TOOL in $et_tools; do
        command -v "$ETCD_TOOL" >/dev/null 2>&1 || continue
        # busybox's wget cannot verify a server.
        [ "$ETCD_TOOL${et_ca:+s}" != wgets ] || wget --help 2>&1 </dev/null | grep -q -e --ca-certificate || continue
        case $ETCD_WHY in *-tool) ETCD_WHY=no-answer ;; esac
        count_slow_fsyncs && return 0
        [ -z "$ETCD_OUTPUT" ] || ETCD_WHY=no-bucket
    done
    return 1
}

# etcd_counts BUCKET COUNT: print these two metric lines and stop reading. The 2 s limit allows for slow process startup
# on a busy host.
etcd_counts() {
    et_limit='timeout -s KILL 2'
    case $ETCD_TOOL in
    bash)
        # shellcheck disable=SC2016
        $et_limit bash -c 'exec 3<>"/dev/tcp/$1/$2" && printf "GET %s HTTP/1.0\r\nUser-Agent: stressor\r\nHost: %s\r\n\r\n" \
            "$3" "$6" >&3 && exec grep -F -m 2 -e "$4" -e "$5" <&3' \
            counts "$et_host" "$et_port" "$et_path" "$1" "$2" "$et_place"
        return
        ;;
    busybox) $et_limit busybox wget -q -O - "$L_URL" ;;
    curl)
        $et_limit curl -q -gsf --noproxy '*' ${et_ca:+--cacert "$et_ca"} \
            ${et_cert:+--cert "$et_cert" --key "$et_key"} "$L_URL"
        ;;
    wget)
        $et_limit wget -q --no-proxy ${et_ca:+"--ca-certificate=$et_ca"} \
            ${et_cert:+"--certificate=$et_cert" "--private-key=$et_key"} -O - "$L_URL"
        ;;
    openssl)
        printf 'GET %s HTTP/1.0\r\nUser-Agent: stressor\r\nHost: %s\r\n\r\n' "$et_path" "$et_place" |
            $et_limit openssl s_client -quiet -verify_return_error -partial_chain -no-CApath -CAfile "$et_ca" \
                ${et_cert:+-cert "$et_cert" -key "$et_key" -pass pass:} -connect "$et_place"
        ;;
    esac | grep -F -m 2 -e "$1" -e "$2"
}

# count_slow_fsyncs -> ETCD_SLOW: the number of WAL fsyncs slower than L_ABOVE (a bucket bound, in seconds) since etcd
# started. False if unknown. ETCD_OUTPUT holds the raw lines.
count_slow_fsyncs() {
    et_name=etcd_disk_wal_fsync_duration_seconds
    ETCD_OUTPUT=$(etcd_counts "${et_name}_bucket{le=\"$L_ABOVE\"} " "${et_name}_count " \
        2>/dev/null </dev/null)
    case $ETCD_OUTPUT in *_bucket*_count*) ;; *) return 1 ;; esac
    whole_number "${ETCD_OUTPUT##* }" || return 1
    ETCD_SLOW=$WHOLE et_below=${ETCD_OUTPUT%%"
"*}
    whole_number "${et_below##* }" || return 1
    ETCD_SLOW=$((ETCD_SLOW - WHOLE))
}

# whole_number TEXT -> WHOLE. Accepts 1.234567e+06, which Go prints from one million up.
whole_number() {
    WHOLE=$1
    case $1 in
    *e+*)
        wn_places=${1##*e+} wn_digits=${1%e+*} wn_rest=''
        case $wn_digits in *.*) wn_rest=${wn_digits#*.} ;; esac
        WHOLE=${wn_digits%%.*}$wn_rest
        case $wn_places in 0[0-9]) wn_places=${wn_places#0} ;; 1[0-7]) ;; *) return 1 ;; esac
        wn_places=$((wn_places - ${#wn_rest}))
        while [ "$wn_places" -gt 0 ]; do WHOLE=${WHOLE}0 wn_places=$((wn_places - 1)); done
        [ "$wn_places" -eq 0 ] || return 1
        ;;
    esac
    case $WHOLE in '' | ???????????????????* | *[!0-9]*) return 1 ;; 0?*) return 1 ;; esac
}

# etcd_reader: poll etcd every 5 s, because each poll starts three programs (I10). The counts are cumulative, so no slow
# fsync is missed. Sends main "m REASON" to trip and "o" if etcd answered. Its exit or silence also trips the guard.
etcd_reader() {
    exec 3<&- 7<&- >/dev/null
    write_only
    trap 'echo "m etcd_reader" >&8' EXIT
    er_wait='sleep'
    [ "$READ_T" = no ] || er_wait=pause
    parse_limit "$1"
    while is_main_alive; do
        er_before=$ETCD_SLOW
        # A tombstone stops the polling, but not the reader. Cleanup can remove it again before main has seen it, and
        # main would then report a dead reader.
        if [ ! -e "$DIR/tombstone" ] && can_fork && count_slow_fsyncs; then
            # A lower count means that etcd restarted.
            [ "$ETCD_SLOW" -le "$er_before" ] || echo "m etcd_fsync:$((ETCD_SLOW - er_before))" >&8
            echo o >&8
        else
            ETCD_SLOW=$er_before
        fi
        can_wait || break
        "$er_wait" 5
    done
}

# is_etcd_overdue -> WHY: true if the etcd reader died or etcd has been silent for too long.
is_etcd_overdue() {
    [ -n "$ETCD_LIMIT" ] || return 1
    WHY=etcd_reader
    is_child_alive "$ETCD_READER" || return 0
    WHY=etcd_silent
    [ $((NOW - ETCD_AT)) -gt "$ETCD_SILENT" ]
}

# enable_limits ARG... -> LIMITS, LIMIT_FACTS: enable each limit that is readable now, and take first readings. Forks.
# LIMITS has three words for each, already parsed: parsing them every second was over a third of the check (I10).
enable_limits() {
    LIMITS='' LIMIT_FACTS='' FLUSHES='' FLUSH_AT=$NOW NEXT_LIMITS=0 FAILED_READS=0 ETCD_LIMIT=''
    for pr_word in "$@"; do
        parse_limit "$pr_word"
        pr_why=''
        case $L_NAME in
        psi_*) psi_total "$L_NAME" || pr_why=no-psi ;;
        flush) read_flushes || pr_why=$FLUSH_WHY ;;
        etcd_fsync)
            if find_etcd_client; then
                ETCD_LIMIT=$pr_word ETCD_SILENT=$L_WINDOW
                LIMIT_FACTS="$LIMIT_FACTS limit_etcd_fsync=$L_ABOVE:${L_WINDOW%??}:$ETCD_TOOL"
                continue
            fi
            pr_why=$ETCD_WHY
            ;;
        esac
        if [ -z "$pr_why" ]; then
            LIMITS="$LIMITS $L_NAME $L_ABOVE $L_WINDOW"
            LIMIT_FACTS="$LIMIT_FACTS limit_$pr_word"
        else
            LIMIT_FACTS="$LIMIT_FACTS limit_$L_NAME=refused:$pr_why"
        fi
    done
}
