#!/bin/bash
# Usage: check-haproxy ADDRESS PORT CHECK
#
# If CHECK is "answers", the script succeeds if HAProxy responds. If CHECK is "takes-clients", it only
# succeeds if HAProxy also has a node that serves clients.
set -euo pipefail

exec 3<>"/dev/tcp/$1/$2"
printf 'GET /takes-clients HTTP/1.0\r\n\r\n' >&3
read -r -t 1 protocol status _ <&3
[[ $protocol == HTTP/* ]]
[[ $3 == answers || $status == 200 ]]
