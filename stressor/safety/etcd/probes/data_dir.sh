# shellcheck shell=sh
# Print the free space of the data directory $1, the device, inode and size of its db, and whether it has a WAL.
# $2: the root of etcd's process, for a directory that the host itself does not see. $3: --wal-dir, if it is set.
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
folder=$1 db_unknown=''
[ -d "$folder/member" ] || [ ! -d "$2$1/member" ] || folder=$2$1
[ -d "$folder" ] && echo "folder=$folder"
[ -e "$folder" ] || echo missing=yes
if db=$($limit stat -L -c '%d:%i:%s' -- "$folder/member/snap/db" 2>&1 </dev/null); then
    echo "db=$db"
else
    echo db=
    # A timeout, an I/O error or a denied permission does not show that the db is missing.
    case $db in *'No such file or directory') ;; *) db_unknown=yes ;; esac
    # A login that may not enter the root of etcd's process does not see the files of its container.
    if [ -L "$2" ] && [ ! -d "$2" ]; then db_unknown=yes; fi
fi
wal=${3:-$folder/member/wal}
if [ -n "$db_unknown" ]; then
    echo db_unknown=yes
elif [ "${wal#/}" != "$wal" ]; then
    # A relative path starts at etcd's working directory, so its WAL stays unknown.
    [ -d "$wal" ] || [ ! -d "$2$wal" ] || wal=$2$wal
    if files=$($limit ls -- "$wal/" 2>&1 </dev/null); then
        case $files in *.wal*) echo wal=yes ;; *) echo wal=no ;; esac
    else
        case $files in *'No such file or directory') echo wal=no ;; esac
    fi
fi
# The marker file of a member replacement (replace.sh).
$limit sed -n '1s/^/replacing=/p' "$folder/stressor-replace" 2>/dev/null </dev/null
for kind in k i; do
    $limit df "-P$kind" -- "$folder" 2>/dev/null </dev/null | sed "s/^/$kind=/"
done
