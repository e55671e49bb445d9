#!/bin/sh
# offer-haproxy gives the running HAProxy a configuration, over a volume. Once HAProxy runs with
# it, this script creates a file, and then watches. If HAProxy runs with another configuration, the script ends, so that
# its container restarts and offers this one again. It is written for sh, because official images may have no other shell.
set -eu
umask 077

readonly mine=/etc/warren/haproxy.cfg
readonly offered=/var/lib/warren/haproxy.cfg
readonly taken=/var/lib/warren/taken.cfg
readonly refused=/var/lib/warren/refused
readonly certificate=/etc/warren/certificate.pem # there only if the stack has TLS, as is the agent
readonly given=/var/lib/warren/certificate.pem
readonly authority=/etc/warren/ca.pem # of nodes on other hosts; there only if HAProxy reaches these over TLS
readonly trusted=/var/lib/warren/ca.pem
readonly agent=/etc/warren/agent
readonly run=/run/warren
readonly probed=/run/probed # that the health check has run
readonly watch_interval=60  # seconds

log() { echo "warren: $*"; }
fail() { log "$*" >&2; exit 1; }

# pause sleeps such that a signal ends it.
pause() { sleep "$1" & wait $!; }

trap 'exit 0' TERM INT
mkdir -p "$run"
rm -rf "$refused" "$run/taken" "$run/refused" "$probed" # from before a restart of the container
if [ -e "$certificate" ]; then # first, because the configuration names it
  cp "$certificate" "$given.new"
  mv "$given.new" "$given"
fi
if [ -e "$authority" ]; then
  cp "$authority" "$trusted.new"
  mv "$trusted.new" "$trusted"
fi
cp "$mine" "$offered.new"
mv "$offered.new" "$offered"
until cmp -s "$mine" "$taken"; do
  if [ -e "$refused" ]; then
    cat "$refused"
    : >"$run/refused"
    log "HAProxy refuses this configuration, and goes on as before" >&2
    while pause "$watch_interval"; do :; done
  fi
  pause 0.2
done
[ -e "$authority" ] || rm -f "$trusted" # which only an earlier configuration has named
# HAProxy may still have another certificate in memory: replace it. That fails until HAProxy listens.
if [ -e "$certificate" ]; then
  until "$agent" certificate; do pause 1; done
  log "HAProxy has this certificate"
fi
: >"$run/taken"
log "HAProxy runs with this configuration"
while pause "$watch_interval"; do
  cmp -s "$mine" "$taken" || fail "HAProxy runs with another configuration"
done
