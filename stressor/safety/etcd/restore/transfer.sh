# shellcheck shell=sh
# Read or write the bytes of a file from START up to END:  ACTION FILE START END [TARGET]
# "send" prints the bytes. The other actions print "at POSITION" as they advance, and then "done RESULT".
action=$1 file=$2 start=$3 end=$4
piece_bytes=16777216
# A copy holds every Secret.
umask 077
exec 3>&1

# read_bytes POSITION COUNT
read_bytes() {
    dd if="$file" bs=64k skip="$1" count="$2" iflag=skip_bytes,count_bytes,fullblock status=none
}

read_with_progress() {
    at=$start
    while [ "$at" -lt "$end" ]; do
        count=$((end - at < piece_bytes ? end - at : piece_bytes))
        read_bytes "$at" "$count" || return
        at=$((at + count))
        echo "at $at" >&3 || return
    done
}

# dd cuts the file at START, so no old bytes remain. It does not append: the writer of a lost connection may still be
# alive, and must only repeat the same bytes in the same place.
write_file() {
    dd of="$1" bs=64k seek="$start" count="$((end - start))" iflag=count_bytes,fullblock oflag=seek_bytes status=none &&
        stat -L -c 'at %s' -- "$1"
}

case $action in
    send) read_bytes "$start" "$((end - start))" ;;
    receive) write_file "$file" && echo "done" ;;
    copy) result=$(read_with_progress | write_file "$5") && printf '%s\ndone\n' "$result" ;;
    hash) result=$(read_with_progress | sha256sum) && echo "done ${result%% *}" ;;
esac
