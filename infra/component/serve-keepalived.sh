#!/bin/bash
# Usage: serve-keepalived HOST_ADDRESS VIRTUAL_ADDRESS
#
# Runs keepalived on the network interface that has the host's address.
set -euo pipefail

readonly template=/etc/warren/keepalived.conf # @INTERFACE@ is a placeholder for the interface.
readonly conf=/run/keepalived.conf

interface=$(ip -o address show to "$1" | awk '{print $2; exit}')
if [[ -z $interface ]]; then
	echo "no interface of this host has the address $1: correct warren:hosts" >&2
	exit 1
fi
sed "s/@INTERFACE@/$interface/" "$template" >"$conf"
rm -f /run/warren-*.pid /run/warren-master # These may remain from a previous run of this container.
# If keepalived is killed or its container is removed, the virtual address would stay on this host forever
# while another host also claims it. The address is therefore given a short lifetime, which is renewed for
# as long as this container runs.
while sleep 1; do
	if [[ -e /run/warren-master && -n $(ip -o address show dev "$interface" to "$2") ]]; then
		ip address change "$2" dev "$interface" valid_lft 5 preferred_lft 5 || :
	fi
done &
exec keepalived --dont-fork --log-console --vrrp --use-file="$conf" \
	--pid=/run/warren-keepalived.pid --vrrp_pid=/run/warren-vrrp.pid
