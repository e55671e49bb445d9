#!/bin/bash
# Usage: check-haproxy ADDRESS PORT
#
# Succeeds if HAProxy responds, and has a node that serves clients.
set -euo pipefail

exec 3<>"/dev/tcp/$1/$2"
printf 'GET /takes-clients HTTP/1.0\r\n\r\n' >&3
read -r -t 1 protocol status _ <&3
[[ $protocol == HTTP/* ]]
[[ $status == 200 ]]
