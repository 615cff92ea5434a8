#!/bin/sh
# Makes the stored backup of a new format: make_backup.sh CHRONIK ARCHIVE.tar.gz. An existing sample is never made again.
set -eu
chronik=$(realpath "$1") archive=$(realpath "$2") dir=$(mktemp -d)
export CHRONIK_BOOTSTRAP=127.0.0.1:19092
"$chronik" start --data-dir "$dir/data" --listen "$CHRONIK_BOOTSTRAP" --http 127.0.0.1:0 --set log.retention.ms=-1 \
    --set "chronik.remote.url=file://$dir/backup" --set chronik.remote.upload.interval.ms=100 &
node=$!
trap 'kill $node; wait $node; rm -rf "$dir"' EXIT
until "$chronik" cluster status; do sleep 0.2; done
for topic in orders deleted paged; do "$chronik" topic create $topic --partitions 1; done
printf 'a\nb\nc\n' | "$chronik" produce orders
"$chronik" topic trim orders --offset 1
"$chronik" group reset-offsets billing --topic orders --to 2 --execute
echo gone | "$chronik" produce deleted
"$chronik" remote status --wait 10s
"$chronik" topic delete deleted
for number in $(seq 0 99); do
    echo "$number" | "$chronik" produce paged
    "$chronik" remote status --wait 10s > /dev/null
done
kill -STOP $node
tar -czf "$archive" -C "$dir" --owner 0 --group 0 --numeric-owner --exclude '*.partial' backup
kill -CONT $node
