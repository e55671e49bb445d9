#!/bin/bash
# Runs keepalived on the interface that has this host's address. The arguments are that and the virtual address.
set -euo pipefail

readonly given=/etc/warren/keepalived.conf # with @INTERFACE@ for the interface
readonly conf=/run/keepalived.conf

interface=$(ip -o address show to "$1" | awk '{print $2; exit}')
if [[ -z $interface ]]; then
	echo "no interface of this host has the address $1: correct warren:hosts" >&2
	exit 1
fi
sed "s/@INTERFACE@/$interface/" "$given" >"$conf"
rm -f /run/warren-*.pid /run/warren-master # of the run before, in the same container
# A keepalived that is killed, or whose container is removed, would leave the virtual address on its host for good,
# while another host takes it too. So the address gets a lifetime, which is renewed as long as this container runs.
while sleep 1; do
	if [[ -e /run/warren-master && -n $(ip -o address show dev "$interface" to "$2") ]]; then
		ip address change "$2" dev "$interface" valid_lft 5 preferred_lft 5 || :
	fi
done &
exec keepalived --dont-fork --log-console --vrrp --use-file="$conf" \
	--pid=/run/warren-keepalived.pid --vrrp_pid=/run/warren-vrrp.pid
