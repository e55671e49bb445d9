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

// place is a directory on the host or, if that is empty, a volume. Without either, it is a new empty volume.
type place struct{ volume, directory string }

func (p place) String() string {
	if p.directory == "" {
		return "the volume " + p.volume
	}
	return p.directory
}

// mount returns how a container gets the place at a target, and the path that it then has there. A directory
// is reached through its parent, so that it can be created and deleted.
func (p place) mount(target string) (mount.Mount, string) {
	if p.directory == "" {
		return mount.Mount{Type: mount.TypeVolume, Source: p.volume, Target: target}, target
	}
	return bind(path.Dir(p.directory), target), path.Join(target, path.Base(p.directory))
}

func bind(source, target string) mount.Mount {
	return mount.Mount{Type: mount.TypeBind, Source: source, Target: target}
}

// errNoParent is the error of a bind mount whose source does not exist.
var errNoParent = errors.New("the directory does not exist")

// preamble begins every script. Its function entries sets found to the paths of the node's data in a place.
// The owner's file also contains the name of its directory, so that owner_of finds no owner for a copy that
// somebody has made under another name.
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
// engine removes the container, so that no copy goes on while the next deployment starts.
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
		return "", fmt.Errorf("start a container to access the node's data: %w", err)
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
	// noParent reports that not even the directory's parent exists.
	noParent bool
	// empty reports that there are no data, and no token.
	empty bool
	// owner, token and location are the contents of the files with these names.
	owner, token string
	location     topology.DataLocation
	// device identifies the file system, and free is its free space in bytes.
	device string
	free   int64
}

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
		return contents{}, fmt.Errorf("inspect %s: %w", p, err)
	}
	found, err := parseContents(output)
	if err != nil {
		return contents{}, fmt.Errorf("inspect %s: %w", p, err)
	}
	return found, nil
}

func parseContents(output string) (found contents, err error) {
	lines := strings.Split(output, "\n")
	if len(lines) < 4 {
		return found, fmt.Errorf("unexpected output %q", output)
	}
	var entries int
	if _, err := fmt.Sscan(lines[0], &entries, &found.device, &found.free); err != nil {
		return found, fmt.Errorf("unexpected output %q: %w", lines[0], err)
	}
	found.owner, found.token = lines[1], lines[2]
	found.empty = entries == 0 && found.token == ""
	if lines[3] != "" {
		err = json.Unmarshal([]byte(lines[3]), &found.location)
	}
	return found, err
}

// inspectVolume is inspect for a volume that may not exist. Mounting it would create it, without its labels.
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

// size returns how many bytes the files in a place take. Files of a running node can vanish meanwhile.
func (h Host) size(ctx context.Context, p place) (int64, error) {
	m, inside := p.mount("/place")
	output, err := h.run(ctx, []mount.Mount{m}, `{ du -sk "$1" || true; } | cut -f1`, inside)
	if err != nil {
		return 0, fmt.Errorf("measure %s: %w", p, err)
	}
	kibibytes, err := strconv.ParseInt(strings.TrimSpace(output), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("measure %s: %w", p, err)
	}
	return kibibytes << 10, nil
}

const recordScript = `cd "$1"
printf %s "$2" >"$location.new"
sync -f .
mv "$location.new" "$location"
sync -f .`

// record replaces the location in a volume, durably and in one step.
func (h Host) record(ctx context.Context, volume string, location topology.DataLocation) error {
	text, err := json.Marshal(location)
	if err != nil {
		return err
	}
	m, inside := place{volume: volume}.mount("/place")
	if _, err := h.run(ctx, []mount.Mount{m}, recordScript, inside, string(text)); err != nil {
		return fmt.Errorf("record the location of the data in the volume %s: %w", volume, err)
	}
	return nil
}

// copyScript writes the owner first and the token last. A volume gets neither, and has an empty token.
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

// deleteScript removes the token first and the owner last, so that what an interruption leaves is never
// taken for complete data, and can still be deleted.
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

// delete deletes the owner's directory of a name in a parent, or all of them for an empty name, and returns
// their paths. It keeps a directory that has the token in use, which two paths can lead to.
func (h Host) delete(ctx context.Context, parent, name, tokenInUse string) ([]string, error) {
	if h.Owner == "" {
		return nil, errors.New("the owner of the directories is not known")
	}
	output, err := h.run(ctx, []mount.Mount{bind(parent, "/parent")}, deleteScript, name, h.Owner, tokenInUse)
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

// Retire marks the owner's data in a directory as outdated, so that no node adopts them. It keeps the data.
func (h Host) Retire(ctx context.Context, directory string) error {
	m, inside := place{directory: directory}.mount("/place")
	const script = `if [[ $(owner_of "$1") == "$2" ]]; then rm -f "$1/$token"; sync -f "$1"; fi`
	_, err := h.run(ctx, []mount.Mount{m}, script, inside, h.Owner)
	if err != nil && !errors.Is(err, errNoParent) {
		return fmt.Errorf("mark the data in %s as outdated: %w", directory, err)
	}
	return nil
}
