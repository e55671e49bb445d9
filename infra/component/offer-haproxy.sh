#!/bin/sh
# offer-haproxy gives the running HAProxy a configuration, over a volume. It succeeds once HAProxy runs with it. It is
# written for sh, because official images may have no other shell.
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
deadline=$(($(date +%s) + 300)) # HAProxy takes seconds
readonly deadline

log() { echo "warren: $*"; }
fail() { log "$*" >&2; exit 1; }

# pause sleeps such that a signal ends it, and gives up at the deadline.
pause() {
  [ "$(date +%s)" -lt "$deadline" ] || fail "HAProxy does not answer"
  sleep "$1" &
  wait $!
}

trap 'fail "stopped before HAProxy had the configuration"' TERM INT
rm -f "$refused" # an earlier configuration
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
    fail "HAProxy refuses this configuration, and goes on as before"
  fi
  pause 0.2
done
[ -e "$authority" ] || rm -f "$trusted" # which only an earlier configuration has named
# HAProxy may still have another certificate in memory: replace it. That fails until HAProxy listens.
if [ -e "$certificate" ]; then
  until "$agent" certificate; do pause 1; done
  log "HAProxy has this certificate"
fi
log "HAProxy runs with this configuration"
