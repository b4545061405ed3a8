# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# Sets of words. A shell copies a whole string to extend or search it, so one list of N words costs N squared. A set
# spreads its words over variables named after their last two characters, which vary in PIDs and container IDs.
# `eval` sees only the set's constant name and those two checked characters, never a word.

# set_has NAME WORD -> SET_BUCKET (a variable's name), SET_WORDS (its value)
set_has() {
    sb_word=${2%.scope}
    sb_word=${sb_word##"${sb_word%??}"}
    case $sb_word in [0-9a-z][0-9a-z]) ;; *) sb_word=other ;; esac
    SET_BUCKET=SET_$1_$sb_word
    eval "SET_WORDS=\$$SET_BUCKET"
    case "$SET_WORDS " in *" $2 "*) return 0 ;; esac
    return 1
}

# set_add NAME WORD: false if the set already has it.
set_add() {
    set_has "$1" "$2" && return 1
    [ -n "$SET_WORDS" ] || eval "BUCKETS_$1=\"\$BUCKETS_$1 \$SET_BUCKET\""
    eval "$SET_BUCKET=\"\$SET_WORDS \$2\""
}

# set_list NAME -> WORDS: all its words, in no particular order. Empty for an empty set.
set_list() {
    WORDS=''
    eval "sl_buckets=\$BUCKETS_$1"
    for sl_bucket in $sl_buckets; do eval "WORDS=\$WORDS\$$sl_bucket"; done
}

# set_count NAME -> SET_SIZE
set_count() {
    set_list "$1"
    # shellcheck disable=SC2086
    set -- $WORDS
    SET_SIZE=$#
}

# set_clear NAME...
set_clear() {
    for sl_name in "$@"; do eval "unset BUCKETS_$sl_name \$BUCKETS_$sl_name"; done
}
