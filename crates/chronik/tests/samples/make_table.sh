#!/usr/bin/env bash
# Makes the stored sample of a release's data directory with its backup and a table: make_table.sh CHRONIK OUT.tar.gz
#
# The node is killed with a record that neither the backup nor the table has. A table's files name each other by URL,
# so its store is reached through the node's working directory.
set -euo pipefail
chronik=$(realpath "$1")
out=$(realpath "$2")
work=$(mktemp -d)
cd "$work"
export XDG_CONFIG_HOME=$work CHRONIK_BOOTSTRAP=127.0.0.1:19092

# tests/e2e/sample.rs starts the node with this file too.
cat >chronik.toml <<'END'
log.retention.ms = -1
offsets.retention.minutes = 2147483647
offsets.topic.num.partitions = 1
log.cleaner.backoff.ms = 100
chronik.journal.file.bytes = 4194304
chronik.remote.url = "file:///proc/self/cwd/backup"
chronik.table.url = "file:///proc/self/cwd/lake"
END
mkdir backup lake
# From release 0.6.0 on.
if "$chronik" alerts --help >/dev/null 2>&1; then
    echo 'topics: {declared: {partitions: 1}, withdrawn: {partitions: 1}}' >cluster.yaml
    echo 'chronik.apply = "cluster.yaml"' >>chronik.toml
fi
"$chronik" start --config chronik.toml --data-dir data --listen "$CHRONIK_BOOTSTRAP" --http 127.0.0.1:0 2>node.log &
node=$!
trap 'kill -9 $node 2>/dev/null || true; rm -rf "$work"' EXIT
"$chronik" cluster status --wait-healthy 30s

# Compaction leaves gaps between the segments of this topic.
"$chronik" topic create latest --partitions 1 -c cleanup.policy=compact -c segment.ms=1 -c min.cleanable.dirty.ratio=0
for record in a:1 b:1 b:2 c:1 c:2; do
    echo "$record" | "$chronik" produce latest --key-separator :
done
until [ "$("$chronik" consume latest --from-beginning | wc -l)" -lt 5 ]; do sleep 0.2; done

"$chronik" topic create orders --partitions 1 -c chronik.table=append
seq 100 | "$chronik" produce orders
"$chronik" group reset-offsets billing --topic orders --to 10 --execute
# From release 0.5.0 on.
if "$chronik" apply --help >/dev/null 2>&1; then
    "$chronik" config set --group workers share.release.backoff.mode=exponential
fi
if [ -f cluster.yaml ]; then
    "$chronik" topic delete withdrawn --force
    "$chronik" alerts mute group_stopped --for 90d
    # The node stores its events and mutes at intervals.
    until grep -qs group_stopped data/diagnostics.json; do sleep 0.2; done
fi
"$chronik" table status --wait 120s
"$chronik" remote status --wait 60s
echo 101 | "$chronik" produce orders
kill -9 $node
wait $node || true
tar --sparse --exclude '*.partial' -czf "$out" --exclude node.log -- *
