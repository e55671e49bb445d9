package datadir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"

	"warren/topology"
)

// place is a location for a node's data. It is the host directory if that is set, and otherwise the volume.
// If neither is set, it is a new, empty volume.
type place struct{ volume, directory string }

func (p place) String() string {
	if p.directory == "" {
		return "the volume " + p.volume
	}
	return p.directory
}

// mount returns a mount that makes the place available at target, and the path of the place inside the
// container. For a directory, the parent is mounted, so that the directory itself can be created and
// deleted.
func (p place) mount(target string) (mount.Mount, string) {
	if p.directory == "" {
		return mount.Mount{Type: mount.TypeVolume, Source: p.volume, Target: target}, target
	}
	return bindMount(path.Dir(p.directory), target), path.Join(target, path.Base(p.directory))
}

func bindMount(source, target string) mount.Mount {
	return mount.Mount{Type: mount.TypeBind, Source: source, Target: target}
}

// errNoParent means that the source of a bind mount does not exist.
var errNoParent = errors.New("the directory does not exist")

// preamble is prepended to every script. It sets the variables location, owner and token to the names of
// Warren's three marker files (see the type contents), and defines these shell functions:
//
//   - entries sets the array $found to the paths of the node's data in a directory, which is everything
//     except the marker files.
//   - show prints a file on one line, or an empty line if the file does not exist.
//   - owner_of prints the owner of a directory. The owner file also contains the directory's name, so a copy
//     that was made under another name has no owner.
const preamble = `set -euo pipefail
shopt -s dotglob nullglob
location=` + topology.LocationFile + ` owner=` + topology.OwnerFile + ` token=` + topology.TokenFile + `
entries() {
  found=()
  for entry in "$1"/*; do
    case ${entry##*/} in "$location"* | "$owner" | "$token") ;; *) found+=("$entry") ;; esac
  done
}
show() { if [[ -f $1 ]]; then head -c 8192 "$1" | tr -d '\n'; fi; echo; }
owner_of() {
  read -r stack name < <(show "$1/$owner")
  if [[ $name == "${1##*/}" ]]; then echo "$stack"; else echo; fi
}
`

// run runs a bash script as root in a container, and returns its output. If this process is killed, the
// engine removes the container, so that no script is still copying data when the next deployment starts.
func (h Host) run(
	ctx context.Context, mounts []mount.Mount, script string, args ...string,
) (output string, err error) {
	id, remove, err := h.Docker.RunTethered(ctx,
		&container.Config{
			Image: h.Image, User: "root", Labels: map[string]string{topology.LabelRole: topology.RoleTemporaryNode},
		},
		&container.HostConfig{NetworkMode: network.NetworkNone, Mounts: mounts})
	if err != nil && strings.Contains(err.Error(), "bind source path does not exist") {
		return "", errNoParent
	}
	if err != nil {
		return "", fmt.Errorf("starting a container to access the node's data: %w", err)
	}
	defer func() { err = errors.Join(err, remove()) }()
	command := append([]string{"bash", "-c", preamble + script, "warren"}, args...)
	result, err := h.Docker.Exec(ctx, id, command...)
	if err != nil {
		return "", err
	}
	if result.ExitCode != 0 {
		return "", fmt.Errorf("exit status %d: %.1000s", result.ExitCode, strings.TrimSpace(result.Stderr))
	}
	return result.Stdout, nil
}

// contents describes what is in a place.
type contents struct {
	// noParent reports whether the place is a host directory whose parent directory does not exist.
	noParent bool
	// empty reports whether the place contains neither data nor a token.
	empty bool
	// owner, token and location are the contents of Warren's marker files. owner identifies the Pulumi state
	// that the data belongs to, and token distinguishes the data from older copies. location, which only a
	// volume has, records where the node's data is.
	owner, token string
	location     topology.DataLocation
	// device identifies the file system, and free is its free space in bytes.
	device string
	free   int64
}

// inspectScript prints four lines about the directory $2 under the mount point $1. The first contains the
// number of entries, the device and the free bytes. The others are the owner, the token and the location
// record.
const inspectScript = `entries "$2"
echo "${#found[@]} $(stat -c %d "$1") $(($(stat -f -c '%a * %S' "$1")))"
owner_of "$2"; show "$2/$token"; show "$2/$location"`

func (h Host) inspect(ctx context.Context, p place) (contents, error) {
	m, inside := p.mount("/place")
	output, err := h.run(ctx, []mount.Mount{m}, inspectScript, m.Target, inside)
	if errors.Is(err, errNoParent) {
		return contents{noParent: true, empty: true}, nil
	}
	if err != nil {
		return contents{}, fmt.Errorf("inspecting %s: %w", p, err)
	}
	inspected, err := parseContents(output)
	if err != nil {
		return contents{}, fmt.Errorf("inspecting %s: %w", p, err)
	}
	return inspected, nil
}

func parseContents(output string) (inspected contents, err error) {
	lines := strings.Split(output, "\n")
	if len(lines) < 4 {
		return inspected, fmt.Errorf("unexpected output %q", output)
	}
	var entries int
	if _, err := fmt.Sscan(lines[0], &entries, &inspected.device, &inspected.free); err != nil {
		return inspected, fmt.Errorf("unexpected output %q: %w", lines[0], err)
	}
	inspected.owner = lines[1]
	inspected.token = lines[2]
	inspected.empty = entries == 0 && inspected.token == ""
	if lines[3] != "" {
		err = json.Unmarshal([]byte(lines[3]), &inspected.location)
	}
	return inspected, err
}

// inspectVolume inspects a volume that may not exist. It does not mount a missing volume, because Docker
// would create it without its labels.
func (h Host) inspectVolume(ctx context.Context, volume string) (contents, error) {
	exists, err := h.Docker.HasVolume(ctx, volume)
	if err != nil {
		return contents{}, err
	}
	if !exists {
		volume = ""
	}
	return h.inspect(ctx, place{volume: volume})
}

// size returns the disk usage of a place in bytes. It tolerates files that a running node deletes in the
// meantime.
func (h Host) size(ctx context.Context, p place) (int64, error) {
	m, inside := p.mount("/place")
	output, err := h.run(ctx, []mount.Mount{m}, `{ du -sk "$1" || true; } | cut -f1`, inside)
	if err != nil {
		return 0, fmt.Errorf("measuring %s: %w", p, err)
	}
	kibibytes, err := strconv.ParseInt(strings.TrimSpace(output), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("measuring %s: %w", p, err)
	}
	return kibibytes << 10, nil
}

// writeLocationScript replaces the location record in the directory $1 with $2.
const writeLocationScript = `cd "$1"
printf %s "$2" >"$location.new"
sync -f .
mv "$location.new" "$location"
sync -f .`

// writeLocation replaces the location record in a volume, durably and atomically.
func (h Host) writeLocation(ctx context.Context, volume string, location topology.DataLocation) error {
	text, err := json.Marshal(location)
	if err != nil {
		return err
	}
	m, inside := place{volume: volume}.mount("/place")
	if _, err := h.run(ctx, []mount.Mount{m}, writeLocationScript, inside, string(text)); err != nil {
		return fmt.Errorf("recording the location of the data in the volume %s: %w", volume, err)
	}
	return nil
}

// copyScript copies the data from $1 to $2, and marks the copy with the owner $3 and the token $4. It
// writes the owner file first and the token file last, so only a complete copy has a token. If the
// destination is a volume, the token is empty and neither file is written.
const copyScript = `from=$1 to=$2
if [[ $4 ]]; then
  mkdir -p "$to"
  chmod 700 "$to"
  printf %s "$3 ${to##*/}" >"$to/$owner"
  sync -f "$to"
fi
entries "$from"
if ((${#found[@]})); then cp -a "${found[@]}" "$to/"; fi
sync -f "$to"
if [[ $4 ]]; then
  printf %s "$4" >"$to/$token"
  sync -f "$to"
fi`

func (h Host) copy(ctx context.Context, from, to place, token string) error {
	source, sourcePath := from.mount("/from")
	source.ReadOnly = true
	destination, destinationPath := to.mount("/to")
	_, err := h.run(ctx, []mount.Mount{source, destination}, copyScript, sourcePath, destinationPath, h.Owner,
		token)
	return err
}

func (h Host) clearVolume(ctx context.Context, volume string) error {
	m, inside := place{volume: volume}.mount("/place")
	_, err := h.run(ctx, []mount.Mount{m}, `entries "$1"; rm -rf "${found[@]}"`, inside)
	return err
}

// deleteScript implements Host.delete. $1 is the name of the directory, $2 is the owner, and $3 is the
// token of the data that is in use. It removes the token first and the owner file last. If it is
// interrupted, the remains are never mistaken for complete data, and can still be deleted.
const deleteScript = `cd /parent
for directory in warren-*; do
  [[ -z $1 || $directory == "$1" ]] || continue
  [[ ! -L $directory && $(owner_of "$directory") == "$2" ]] || continue
  [[ -z $3 || $(show "$directory/$token") != "$3" ]] || continue
  rm -f "$directory/$token"
  sync -f .
  entries "$directory"
  rm -rf "${found[@]}"
  rm -rf "$directory"
  echo "$directory"
done`

// delete deletes the directory with the given name in parent if it belongs to h.Owner, or all of h.Owner's
// directories there if name is empty. It returns the deleted paths. It keeps a directory whose token is
// tokenInUse, because the directory to delete may be the one in use, reached by a different path.
func (h Host) delete(ctx context.Context, parent, name, tokenInUse string) ([]string, error) {
	if h.Owner == "" {
		return nil, errors.New("the owner of the directories is not known")
	}
	output, err :=
		h.run(ctx, []mount.Mount{bindMount(parent, "/parent")}, deleteScript, name, h.Owner, tokenInUse)
	if errors.Is(err, errNoParent) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var deleted []string
	for line := range strings.Lines(output) {
		deleted = append(deleted, path.Join(parent, strings.TrimSpace(line)))
	}
	return deleted, nil
}

// Retire marks the owner's data in a directory as outdated, so that no node adopts it. The data is kept.
func (h Host) Retire(ctx context.Context, directory string) error {
	m, inside := place{directory: directory}.mount("/place")
	const script = `if [[ $(owner_of "$1") == "$2" ]]; then rm -f "$1/$token"; sync -f "$1"; fi`
	_, err := h.run(ctx, []mount.Mount{m}, script, inside, h.Owner)
	if err != nil && !errors.Is(err, errNoParent) {
		return fmt.Errorf("marking the data in %s as outdated: %w", directory, err)
	}
	return nil
}
