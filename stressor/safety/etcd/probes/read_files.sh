# shellcheck shell=sh
# Print small text files, each line prefixed with the file's position in the arguments.
# $1: the root of a process, for files that the host itself does not see.
root=$1 at=0
shift
for path; do
    at=$((at + 1))
    file=$path
    [ -r "$file" ] || file=$root$path
    [ -r "$file" ] && sed -n "1,400s/^/$at=/p" "$file" 2>/dev/null </dev/null
done
