#!/bin/sh
# Usage: serve-grafana DATA_DIRECTORY PASSWORD_FILE COMMAND...
#
# Runs Grafana with the administrator's password in the file. Grafana itself only reads that file when it
# creates its database.
set -eu

applied=$1/warren-password.sha256
wanted=$(sha256sum <"$2")
if [ "$wanted" != "$(cat "$applied" 2>/dev/null)" ]; then
	if [ -e "$1/grafana.db" ]; then
		grafana cli admin reset-admin-password --password-from-stdin <"$2"
	fi
	(umask 077 && echo "$wanted" >"$applied")
fi
shift 2
exec "$@"
