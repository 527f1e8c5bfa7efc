#!/usr/bin/env bash
# two_hosts.sh WEIR runs weir.yaml on two nodes of this machine, each of which serves every function.
set -eu
weir=$1 address=127.0.0.1:7461
WEIR_SECRET=$("$weir" cluster secret)
export WEIR_SECRET
trap 'kill $(jobs -p); wait' EXIT
"$weir" start --allow-exec --id one --listen $address &
"$weir" start --allow-exec --id two --listen 127.0.0.1:7462 --join $address &
"$weir" run weir.yaml --data-dir data --join $address
