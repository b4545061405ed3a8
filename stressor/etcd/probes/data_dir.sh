# shellcheck shell=sh
# Print the free space of the data directory $1, and the device and inode of its db.
# $2: the root of etcd's process, for a directory that the host itself does not see.
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
folder=$1
[ -d "$folder/member" ] || [ ! -d "$2$1/member" ] || folder=$2$1
[ -d "$folder" ] && echo "folder=$folder"
[ -e "$folder" ] || echo missing=yes
if db=$($limit stat -L -c '%d:%i' -- "$folder/member/snap/db" 2>&1 </dev/null); then
    echo "db=$db"
else
    echo db=
    # A timeout, an I/O error or a denied permission does not show that the db is missing.
    case $db in *'No such file or directory') ;; *) echo db_unknown=yes ;; esac
fi
# The marker file of a member replacement (replace.sh).
$limit sed -n '1s/^/replacing=/p' "$folder/stressor-replace" 2>/dev/null </dev/null
for kind in k i; do
    $limit df "-P$kind" -- "$folder" 2>/dev/null </dev/null | sed "s/^/$kind=/"
done
