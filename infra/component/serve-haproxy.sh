#!/bin/sh
# serve-haproxy runs HAProxy with the configuration in a volume. When a new one is put there, it reloads HAProxy: new
# connections use the new configuration, and old ones go on. A configuration that HAProxy does not accept changes
# nothing. It is written for sh, because official images may have no other shell.
set -eu
umask 077

readonly offered=/var/lib/warren/haproxy.cfg # what HAProxy should run with,
readonly taken=/var/lib/warren/taken.cfg     # what it runs with,
readonly refused=/var/lib/warren/refused     # and why it does not run with what is offered
readonly conf=/usr/local/etc/haproxy/haproxy.cfg
readonly seen=/run/warren-seen.cfg # the last offer that was looked at

log() { echo "warren: $*"; }

# pause sleeps such that a signal ends it.
pause() { sleep "$1" & wait $!; }

# look takes over a configuration that is new. After a restart, the container still knows what it has seen. It fails if
# a file can't be written.
look() {
  [ -s "$offered" ] || return 0
  if cmp -s "$offered" "$seen" && { cmp -s "$offered" "$taken" || [ -e "$refused" ]; }; then
    return 0
  fi
  cp "$offered" "$seen" || return 1
  # A configuration that was accepted before is not checked again, which would delay the start after a crash.
  if ! cmp -s "$seen" "$taken" && ! reasons=$(haproxy -c -f "$seen" 2>&1); then
    log "HAProxy refuses the configuration on offer, and goes on as before: $reasons"
    echo "$reasons" >"$refused"
    return
  fi
  if ! cmp -s "$seen" "$conf"; then # connections outlive only so many reloads
    cp "$seen" "$conf" || return 1
    if [ "${haproxy:-}" ]; then
      log "reloading"
      kill -USR2 "$haproxy"
    fi
  fi
  cp "$seen" "$taken.new" && mv "$taken.new" "$taken"
}

# follow looks once a second. It says once that it fails.
follow() {
  failed=
  while pause 1; do
    if look; then
      failed=
    elif [ -z "$failed" ]; then
      failed=1
      log "can't take the configuration on offer, and tries again"
    fi
  done
}

trap 'exit 0' TERM INT
rm -f "$seen"
look || :
until [ -s "$conf" ]; do
  pause 0.2
  look || :
done
haproxy -W -db -f "$conf" &
haproxy=$!
follow &
trap 'kill -TERM "$haproxy"' TERM INT
status=0
while kill -0 "$haproxy" 2>/dev/null; do # a signal ends a wait before what it waits for
  status=0
  wait "$haproxy" || status=$?
done
exit "$status"
