# shellcheck shell=bash
# Helper functions for tools/install. They download tools, or build them while showing progress and explaining
# failures. The caller must set $project, $work, $log, $piece and $pieces.

# The disk space that a build with empty caches needs for modules and object files.
build_space_gib=6
go_wanted=$(awk '$1 == "go" { print $2 }' "$project/go.mod")

say() {
	printf '[%s/%s] %s\n' "${piece:-1}" "$pieces" "$*" >&2
}

fail() {
	printf 'tools/install: %s\n' "$*" >&2
	exit 1
}

fresh_work() {
	rm -rf "$work"
	mkdir -p "$work"
}

# checksum prints the pinned SHA-256 for a file name, and fails if there is none.
checksum() {
	awk -v name="$1" '$2 == name { print $1; found = 1 } END { exit !found }' "$project/internal/project/pulumi.sha256"
}

# download URL FILE downloads a file and verifies its checksum. It fails quickly if there is no pinned
# checksum or no connection, or if the connection stalls.
download() {
	local pinned actual
	pinned=$(checksum "${1##*/}") && command -v curl >/dev/null || return
	curl --fail --silent --show-error --location --connect-timeout 3 --speed-limit 10000 --speed-time 20 \
		--output "$2" "$1" 2>"$log" || return
	actual=$(sha256sum "$2" 2>/dev/null || shasum -a 256 "$2")
	[ "${actual%% *}" = "$pinned" ] ||
		fail "$1 has the SHA-256 ${actual%% *}, but internal/project/pulumi.sha256 expects $pinned. The download was not run. Check the mirror or proxy"
}

# build NAME TITLE MINUTES DIRECTORY PACKAGE [FLAG...] builds a package of the module in DIRECTORY into
# $work/NAME. The flags are passed to `go build`. An interrupted build resumes from Go's cache.
build() {
	local name=$1 title=$2 minutes=$3 directory=$4 package=$5
	shift 5
	command -v go >/dev/null || fail "$title must be built, but Go is not on PATH: install Go $go_wanted or later (https://go.dev/dl)"
	need_space
	fresh_work
	say "$title: building, about $minutes min on two cores with cold caches"
	(
		cd "$project/$directory"
		# The user's workspace and flags must not apply to these modules.
		export GOWORK=off GOFLAGS=-buildvcs=false
		go list -deps "$@" "$package" >"$work/listed"
		mv "$work/listed" "$work/packages"
		exec go build -v "$@" -o "$work/$name" "$package"
	) >"$log" 2>&1 &
	watch $! "$title"
}

# watch shows the progress of a build until it ends. It updates a single line on a terminal, and otherwise
# prints a line every 30 seconds.
watch() {
	local build=$1 title=$2 start=$SECONDS shown=0
	trap 'kill "$build" 2>/dev/null; exit 130' INT
	trap 'kill "$build" 2>/dev/null; exit 143' TERM HUP
	while kill -0 "$build" 2>/dev/null; do
		if [ -t 2 ]; then
			printf '\r[%s/%s] %s: %s\033[K' "$piece" "$pieces" "$title" "$(progress "$start")" >&2
		elif ((SECONDS - start - shown >= 30)); then
			shown=$((SECONDS - start))
			say "$title: $(progress "$start")"
		fi
		sleep 1
	done
	trap - INT TERM HUP
	[ ! -t 2 ] || printf '\r\033[K' >&2
	wait "$build" || fail "$title: $(why)"
	say "$title: built in $(elapsed "$start")"
}

progress() {
	if [ -f "$work/packages" ]; then
		# Packages that are already in Go's cache do not appear in the log, so the total is an upper bound.
		printf '%s of at most %s packages, %s' "$(grep -vc '^go: ' "$log")" "$(wc -l <"$work/packages" | tr -d ' ')" "$(elapsed "$1")"
	else
		printf '%s modules downloaded, %s' "$(grep -c '^go: downloading ' "$log")" "$(elapsed "$1")"
	fi
}

elapsed() {
	printf '%d:%02d min' $(((SECONDS - $1) / 60)) $(((SECONDS - $1) % 60))
}

need_space() {
	local directory free
	for directory in "$(go env GOCACHE)" "$(go env GOMODCACHE)" "$work"; do
		while [ ! -d "$directory" ]; do directory=$(dirname "$directory"); done
		free=$(df -Pk "$directory" | awk 'NR == 2 { print int($4 / 1048576) }')
		[ "$free" -ge "$build_space_gib" ] ||
			fail "$free GiB free under $directory, but a build needs $build_space_gib GiB: free some space, or set GOCACHE and GOMODCACHE to directories on another disk"
	done
}

# why explains a failed build, based on Go's output.
why() {
	local said
	said=$(grep -v '^go: downloading ' "$log" | tail -n 5)
	case $said in
	*"requires go >="* | *"toolchain not available"*)
		echo "$(go env GOVERSION) is too old: install Go $go_wanted or later (https://go.dev/dl)"
		;;
	*"no space left on device"*)
		echo "the disk is full: free some space, or set GOCACHE, GOMODCACHE and GOTMPDIR to directories on another disk"
		;;
	*"dial tcp"* | *"i/o timeout"* | *"TLS handshake"* | *"proxyconnect"* | *"disabled by GOPROXY"*)
		echo "Go modules cannot be downloaded through GOPROXY=$(go env GOPROXY): check the connection or set GOPROXY, then run this again"
		;;
	*"signal: killed"*)
		echo "the compiler was killed, probably because memory ran out: free some memory, then run this again"
		;;
	esac
	echo "$said"
}
