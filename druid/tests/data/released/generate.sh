#!/bin/bash
# Usage: generate.sh DRUID ETCD OUTPUT, with absolute paths.
#
# Writes the stores `forked` and `encrypted`. Each line of STORE.jsonl has flags for `druid restore`, and the response
# that etcd gave at that point. Never regenerate a store: add the stores of another version beside it.
set -euo pipefail
druid=$1 etcd=$2 output=$3 keys=$(realpath "$(dirname "$0")/../keys")
url=http://127.0.0.1:32590 peer=http://127.0.0.1:32591
member=(--name m --initial-cluster "m=$peer" --initial-advertise-peer-urls "$peer" --data-dir data)
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
mkdir "$output"
cd "$work"

ctl() { etcdctl --endpoints $url "$@"; }
start() {
  "$etcd" "${member[@]}" --listen-client-urls $url --advertise-client-urls $url --listen-peer-urls $peer 2>>log &
  sleep 3
  "$druid" snapshot "$output/$store" -e $url --delta-snapshot-period 1s --garbage-collection-period 0s "$@" &
  sleep 2
}
stop() { for pid in $(jobs -p | tac); do kill "$pid"; wait "$pid" || true; done; }
write() { ctl put /latest "$1"; ctl put "/key/$1" "$1"; sleep 2; }
expect() { echo "{\"flags\":\"$*\",\"etcd\":$(ctl get / --prefix -w json)}" >>"$output/$store.jsonl"; }
revision() { ctl get / -w fields | sed -n 's/"Revision" : //p'; }
# Writes to a timeline, and records a point in its middle.
fill() {
  ctl put "/leased/$2" x --lease "$(ctl lease grant 7200 | cut -d' ' -f2)"
  write "$2-first"
  middle=$(revision)
  expect "--timeline=$1 --to-revision=$middle"
  expect "--to-time=$(date -u +%FT%T.%NZ)"
  ctl del "/key/$2-first"
  write "$2-second"
}

store=forked
start; fill 1 initial; write abandoned; write also-abandoned; write last; expect --timeline=1; stop
"$druid" restore "$output/$store" "${member[@]}" --to-revision "$middle"
start; fill 2 exact; expect --timeline=2; stop
"$druid" restore "$output/$store" "${member[@]}" --to-revision "$middle" --bump-revision 1000000000 --mark-compacted
start; fill 3 bumped; expect --timeline=3; stop
rm -r data*
"$druid" initialize "${member[@]}" -e $url --storage-provider Local --store-container "$output/$store"
start; fill 4 sidecar; expect --timeline=4; expect; stop

store=encrypted
rm -r data*
mkdir keys
encryption=(--encryption-key keys --encryption-recipient "$(age-keygen -y "$keys/recovery.txt")")
cp "$keys/old.txt" keys/key.txt
start "${encryption[@]}"; fill 1 old-key; stop
cp "$keys/old.txt" "$keys/key.txt" keys
start "${encryption[@]}"; fill 1 new-key; write abandoned; write also-abandoned; write last; expect --timeline=1; stop
"$druid" restore "$output/$store" "${member[@]}" --to-revision "$middle" --encryption-key keys
start "${encryption[@]}"; fill 2 exact; expect; stop
