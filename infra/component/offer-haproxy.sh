#!/bin/sh
# offer-haproxy passes a configuration to the running HAProxy through a shared volume. It succeeds once
# HAProxy is running with that configuration. It is written for sh, because official images may have no
# other shell.
set -eu
umask 077

readonly uploaded=/etc/warren/haproxy.cfg
readonly offered=/var/lib/warren/haproxy.cfg
readonly taken=/var/lib/warren/taken.cfg
readonly refused=/var/lib/warren/refused
readonly certificate=/etc/warren/certificate.pem # This file and the agent only exist with TLS.
readonly installed=/var/lib/warren/certificate.pem
readonly authority=/etc/warren/ca.pem # This only exists if HAProxy uses TLS to reach nodes on other hosts.
readonly trusted=/var/lib/warren/ca.pem
readonly agent=/etc/warren/agent
deadline=$(($(date +%s) + 300)) # HAProxy normally needs a few seconds.
readonly deadline

log() { echo "warren: $*"; }
fail() { log "$*" >&2; exit 1; }

# pause sleeps in a way that a signal can interrupt. It exits the script once the deadline has passed.
pause() {
  [ "$(date +%s)" -lt "$deadline" ] || fail "HAProxy did not load the configuration in time"
  sleep "$1" &
  wait $!
}

trap 'fail "stopped before HAProxy loaded the configuration"' TERM INT
rm -f "$refused" # Any existing rejection refers to an earlier configuration.
if [ -e "$certificate" ]; then # The certificate comes first, because the configuration refers to it.
  cp "$certificate" "$installed.new"
  mv "$installed.new" "$installed"
fi
if [ -e "$authority" ]; then
  cp "$authority" "$trusted.new"
  mv "$trusted.new" "$trusted"
fi
cp "$uploaded" "$offered.new"
mv "$offered.new" "$offered"
until cmp -s "$uploaded" "$taken"; do
  if [ -e "$refused" ]; then
    cat "$refused"
    fail "HAProxy rejected this configuration, and keeps the previous one"
  fi
  pause 0.2
done
[ -e "$authority" ] || rm -f "$trusted" # Only an earlier configuration can have referred to it.
# HAProxy may still have the previous certificate in memory. Replacing it fails until HAProxy is listening,
# so it is retried.
if [ -e "$certificate" ]; then
  until "$agent" certificate; do pause 1; done
  log "HAProxy has loaded the certificate"
fi
log "HAProxy is running with this configuration"
