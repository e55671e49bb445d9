#!/bin/sh
# serve-haproxy runs HAProxy with the configuration in a shared volume, and reloads HAProxy when that
# configuration changes. New connections use the new configuration, and existing connections stay open. If
# HAProxy rejects a configuration, nothing changes. The script is written for sh, because official images
# may have no other shell.
set -eu
umask 077

readonly offered=/var/lib/warren/haproxy.cfg # The configuration that HAProxy should run with.
readonly taken=/var/lib/warren/taken.cfg     # The configuration that HAProxy is running with.
readonly refused=/var/lib/warren/refused     # The reason why HAProxy rejected the offered configuration.
readonly conf=/usr/local/etc/haproxy/haproxy.cfg
readonly seen=/run/warren-seen.cfg # The last offered configuration that was examined.

log() { echo "warren: $*"; }

# pause sleeps in a way that a signal can interrupt.
pause() { sleep "$1" & wait $!; }

# sync_config applies the offered configuration if it is new. Its state is kept in files, which survive a
# restart of the container. It fails if a file cannot be written.
sync_config() {
  [ -s "$offered" ] || return 0
  if cmp -s "$offered" "$seen" && { cmp -s "$offered" "$taken" || [ -e "$refused" ]; }; then
    return 0
  fi
  cp "$offered" "$seen" || return 1
  # A configuration that was accepted before is not checked again, which would delay the start after a crash.
  if ! cmp -s "$seen" "$taken" && ! reasons=$(haproxy -c -f "$seen" 2>&1); then
    log "HAProxy rejected the new configuration, and keeps the previous one: $reasons"
    echo "$reasons" >"$refused"
    return
  fi
  if ! cmp -s "$seen" "$conf"; then # Connections only survive a limited number of reloads.
    cp "$seen" "$conf" || return 1
    if [ "${haproxy:-}" ]; then
      log "reloading"
      kill -USR2 "$haproxy"
    fi
  fi
  cp "$seen" "$taken.new" && mv "$taken.new" "$taken"
}

# watch_config calls sync_config once per second. It only logs the first of several consecutive failures.
watch_config() {
  failed=
  while pause 1; do
    if sync_config; then
      failed=
    elif [ -z "$failed" ]; then
      failed=1
      log "cannot apply the new configuration, retrying"
    fi
  done
}

trap 'exit 0' TERM INT
rm -f "$seen"
sync_config || :
until [ -s "$conf" ]; do
  pause 0.2
  sync_config || :
done
haproxy -W -db -f "$conf" &
haproxy=$!
watch_config &
trap 'kill -TERM "$haproxy"' TERM INT
status=0
while kill -0 "$haproxy" 2>/dev/null; do # A signal interrupts wait before HAProxy has exited.
  status=0
  wait "$haproxy" || status=$?
done
exit "$status"
