#!/usr/bin/env bash
# Measures all figures of docs/performance.md in one run.
#
#   benches/all.sh FOLDER [PART ...]     writes FOLDER/PART.txt for each part, and the tables and plots of loadgen below FOLDER
#
# Programs come from PATH: pbcache, loadgen, memcached, valkey-server, valkey-benchmark, redis-server, memcaslap, nutcracker and etcd.
# `jobs` needs the frameworks that `tests/run clients` installs, and `misses` needs TRACES, a folder with cache2k's traces.
# A part that fails is named at the end, and the others go on. All parts take about 70 minutes, and need 20 GB below /var/tmp.
set -uo pipefail
here=$(dirname "$0")
parts=(setups cores hot_keys crossing one_core first_request several_keys growth jobs other_clients collections misses policies flash records epoll modes ring ring_size disk
    ordered long_answers transfer)
short=(--rounds 3 --duration 1 --warm_up 0.1)
address='-p {port} -m 1024 -l 127.0.0.1'

at() { command -v "$1" || echo "$1"; }
table() { loadgen table --pbcache "$(at pbcache)" --memcached "$(at memcached)" --out "$folder/$part" "${short[@]}" "$@"; }
compare() { loadgen compare "${short[@]}" --over depth=1,16,100 --server_cpus "$(seq --separator , 0 $(($(nproc) - 1)))" "$@"; }

setups() { loadgen setups --pbcache "$(at pbcache)" >"$folder/setups.md"; }
cores() { table --sections threads,latency --rounds 5; }
hot_keys() { table --sections skew,long_gets --cores 8; }
crossing() { table --sections crossing --cores 2; }
one_core() {
    table --valkey "$(at valkey-server)" --redis "$(at redis-server)" \
        --sections small,protocols,commands,large,keys,connections,memory,scripts,tls,rights
}
first_request() { "$here/parts/first_request.py" pbcache redis-server --rounds 9; }
several_keys() {
    compare --protocol resp -- "pbcache -t 2 $address" "redis-server --port {port} --bind 127.0.0.1 --save ''" &&
        "$here/parts/several_keys.py" pbcache redis-server --rounds 3
}
growth() { "$here/parts/growth.py" pbcache redis-server; }
jobs() {
    "$here/parts/jobs.py" pbcache redis-server --rounds 3 && "$here/parts/jobs.py" pbcache redis-server --rounds 5 --cores 4 --only BullMQ &&
        "$here/parts/jobs.py" pbcache valkey-server --rounds 5 --cores 4 --log --only "BullMQ, eight workers" &&
        "$here/parts/queue_ring.py" pbcache valkey-server
}
other_clients() { "$here/parts/other_clients.py" --rounds 3 && "$here/parts/other_clients.py" --rounds 3 --cores 8; }
collections() { "$here/collection_memory.py" --pbcache pbcache --elements 1000000 && "$here/parts/footprint.py" --pbcache pbcache; }
misses() {
    loadgen misses --trace="${TRACES:?name the folder of the traces}"/{orm-busy,orm-night,web07}.trace.xz --limit 500000 --shares 3,10,30 -- \
        'pbcache -t 1 -l 127.0.0.1 -p {port} --admin_port 0 -I 2m -m {mib}' 'memcached -t 1 -l 127.0.0.1 -p {port} -u nobody -I 2m -m {mib}'
}
policies() { "$here/parts/policies.py" pbcache memcached valkey-server; }
flash() { "$here/parts/flash.py" "$(at pbcache)" "$(at loadgen)" "$(at memcached)" --seconds 1 --rounds 9; }
records() { "$here/parts/records.py" "$(at pbcache)"; }
epoll() {
    compare -- "pbcache -t 2 $address --io epoll" "pbcache -t 2 $address --io io_uring" "memcached -t 2 $address -U 0 -u nobody"
}
modes() {
    compare -- "memcached -t 8 $address -U 0 -u nobody" "pbcache -t 8 $address --crossing "{hop,read,borrow} \
        "pbcache -t 8 $address --durability everysec --data_dir $scratch/{port}"
}
ring() {
    "$here/parts/ring_cost.py" pbcache loadgen --twemproxy nutcracker --clients &&
        "$here/parts/ring_cost.py" pbcache loadgen --twemproxy nutcracker --cores 8 --rounds 3
}
ring_size() { "$here/parts/ring_size.py" pbcache; }
disk() { "$here/parts/durability.py" "$(at pbcache)" "$(at loadgen)" "$(at redis-server)" --rounds 5 --seconds 1; }
ordered() { "$here/parts/ordered.py" "$(at pbcache)" "$(at loadgen)" "$(at etcd)" "$(at redis-server)" --rounds 3; }
long_answers() { "$here/parts/long_answers.py" "$(at pbcache)"; }
transfer() { "$here/parts/transfer.py" "$(at pbcache)" "$(at redis-server)" --rounds 3; }

if [[ $# == 0 || $1 == -* ]]; then
    sed --quiet '2,/^set /s/^# \?//p' "$0"
    echo "Parts: ${parts[*]}"
    exit 2
fi
folder=$1 failed=()
for part in "${@:2}"; do
    [[ " ${parts[*]} " == *" $part "* ]] || { echo "benches/all.sh: there is no part $part; choose from: ${parts[*]}" >&2; exit 2; }
done
[[ $# == 1 ]] || parts=("${@:2}")
mkdir -p "$folder" && scratch=$(mktemp --directory --tmpdir=/var/tmp) || exit
trap 'rm -rf "$scratch"' EXIT
for part in "${parts[@]}"; do
    echo "$(date +%T) $part"
    ("$part") >"$folder/$part.txt" 2>&1 || failed+=("$part")
done
[[ ${#failed[@]} == 0 ]] || { echo "benches/all.sh: these parts failed; their files in $folder say why: ${failed[*]}" >&2; exit 1; }
