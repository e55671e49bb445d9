package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"warren/internal/english"
	"warren/internal/plan"
	"warren/topology"
)

// These limits bound the memory needed to read an archive. Volumes are streamed, so they need no limit.
const (
	// maxFileBytes and maxFiles limit the files outside the volumes, which are held in memory. That is enough
	// for the definitions and the manifest of 50,000 queues, together with some large plugins.
	maxFileBytes = 96 << 20
	maxFiles     = 1000
	// maxJSONValues limits the number of values in a JSON file. Limiting the file's size is not enough,
	// because a tiny value such as "{}" takes far more memory when it is decoded than it does in the file.
	maxJSONValues = 1_500_000
	// maxDefinitionsValues is the same limit for the definitions. It allows half a million queues and bindings.
	maxDefinitionsValues = 8_000_000

	// maxNameLength is the maximum length in bytes of the path of an entry or of a link's target.
	maxNameLength = 1024
	// maxNodes is the size of the largest cluster.
	maxNodes = 15
	// maxZstdWindow is the largest zstd compression window that is accepted, in bytes. Warren writes archives
	// with a window of at most half that size.
	maxZstdWindow = 16 << 20
)

// layout checks that the entries of an archive are those that a backup writes, in the same order.
type layout struct {
	// pendingNodes lists the nodes in the header whose volumes are still to come.
	pendingNodes []string
	// node is the node whose volume is being read, and directory is the current directory within that volume.
	node, directory string
	// files lists the entries outside the volumes that have been accepted so far, and fileBytes is their total
	// size.
	files     []string
	fileBytes int64
}

// accept returns an error unless the entry is allowed at the current position in the archive.
func (l *layout) accept(h *tar.Header) error {
	var err error
	switch {
	case !isPlainPath(h.Name):
		err = errors.New("is not a plain relative path")
	case strings.HasPrefix(h.Name, nodesDir):
		err = l.acceptVolumeEntry(h)
	default:
		err = l.acceptFile(h)
	}
	if err != nil {
		return fmt.Errorf("the entry %.200q %w", h.Name, err)
	}
	return nil
}

// isPlainPath reports whether a path is relative, has no "." or ".." elements, and is safe to print.
func isPlainPath(name string) bool {
	unsafe := func(r rune) bool { return !unicode.IsPrint(r) || r == '\\' }
	return len(name) <= maxNameLength && name != "." && fs.ValidPath(name) && !strings.ContainsFunc(name, unsafe)
}

func (l *layout) acceptFile(h *tar.Header) error {
	switch {
	case h.Typeflag != tar.TypeReg:
		return errors.New("is not a regular file")
	case !isKnownFile(h.Name):
		return errors.New("is not a file that a backup contains")
	case slices.Contains(l.files, h.Name):
		return errors.New("occurs twice")
	case len(l.files) == 0 && h.Name != headerFile, l.node != "" && h.Name != manifestFile:
		return errors.New("is out of order")
	case h.Name == manifestFile && len(l.pendingNodes) > 0:
		return fmt.Errorf("comes before the volume of %s", l.pendingNodes[0])
	case len(l.files) == maxFiles:
		return fmt.Errorf("exceeds the limit of %d files outside the volumes", maxFiles)
	case h.Size > maxFileBytes-l.fileBytes:
		return fmt.Errorf("exceeds the limit of %s for the files outside the volumes",
			english.Bytes(maxFileBytes))
	}
	l.files = append(l.files, h.Name)
	l.fileBytes += h.Size
	return nil
}

// isKnownFile reports whether a backup writes a file of that name. The stack's files are checked by the
// package that unpacks them.
func isKnownFile(name string) bool {
	if inContainer, found := strings.CutPrefix(name, RabbitMQDir); found {
		file := "/" + inContainer
		return file == topology.RabbitMQConfPath || file == topology.EnabledPluginsPath || isPluginFile(file)
	}
	return name == headerFile || name == DefinitionsFile || name == manifestFile ||
		strings.HasPrefix(name, StackDir)
}

// isPluginFile reports whether a path in a container belongs to a third-party plugin.
func isPluginFile(file string) bool {
	return slices.Contains(topology.PluginDirs, path.Dir(file)) && topology.PluginName(file) != ""
}

func (l *layout) acceptVolumeEntry(h *tar.Header) error {
	node, name, _ := cutNode(h.Name)
	if node != l.node {
		if len(l.pendingNodes) == 0 || node != l.pendingNodes[0] {
			return errors.New("does not belong to the next node in the header")
		}
		l.node = node
		l.pendingNodes = l.pendingNodes[1:]
		l.directory = ""
	}
	if !isNodeData(node, name) {
		return errors.New("is outside the node's data")
	}
	// An entry must be in the current directory or in one of that directory's ancestors. All of these were
	// accepted as real directories, so nothing can be written through a symbolic link.
	parent := path.Dir(name)
	if !slices.Contains(DataPaths(node), name) && !isWithin(l.directory, parent) {
		return errors.New("does not follow the directory that contains it")
	}
	l.directory = parent
	switch h.Typeflag {
	case tar.TypeDir:
		l.directory = name
	case tar.TypeReg:
		if h.FileInfo().Mode()&(fs.ModeSetuid|fs.ModeSetgid) != 0 {
			return errors.New("is a setuid or setgid file")
		}
	case tar.TypeSymlink: // Raft links segments of its log to each other.
		target, absolute := strings.CutPrefix(h.Linkname, topology.DataPath+"/")
		if !isPlainPath(target) || absolute && !isNodeData(node, target) {
			return fmt.Errorf("links to %.200q, outside the node's data", h.Linkname)
		}
	case tar.TypeLink:
		target, found := strings.CutPrefix(h.Linkname, nodesDir+node+"/")
		if !found || !isPlainPath(target) || !isNodeData(node, target) {
			return fmt.Errorf("links to %.200q, outside the node's data", h.Linkname)
		}
	default:
		return errors.New("is not a file, a directory or a link")
	}
	return nil
}

// isNodeData reports whether a path in a volume belongs to the data of a node.
func isNodeData(node, name string) bool {
	return slices.ContainsFunc(DataPaths(node), func(root string) bool { return isWithin(name, root) })
}

// isWithin reports whether name is the directory itself or a path below it.
func isWithin(name, directory string) bool { return strings.HasPrefix(name+"/", directory+"/") }

// checkJSONSize returns an error if decoding a JSON file could take too much memory.
func checkJSONSize(name string, content []byte) error {
	if path.Ext(name) != ".json" {
		return nil
	}
	limit := maxJSONValues
	if name == DefinitionsFile {
		limit = maxDefinitionsValues
	}
	// An object or a list takes about as much memory as four simple values.
	containers := bytes.Count(content, []byte("{")) + bytes.Count(content, []byte("["))
	if 4*containers+bytes.Count(content, []byte(",")) > limit {
		return fmt.Errorf("the entry %q contains too many values", name)
	}
	return nil
}

var (
	// namePattern matches stacks, nodes and IDs, which become parts of paths, labels and container names.
	namePattern    = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,199}$`)
	versionPattern = regexp.MustCompile(`^[A-Za-z0-9_.+~-]{0,100}$`)
	imagePattern   = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_./:@-]{0,511}$`)
	imageIDPattern = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)
)

// validate returns an error if a value in the header is not safe to use.
func (h Header) validate() error {
	type field struct {
		name, value string
		pattern     *regexp.Regexp
	}
	fields := []field{
		{"ID", h.ID, namePattern}, {"stack name", h.Stack, namePattern},
		{"Warren version", h.Warren, versionPattern}, {"RabbitMQ version", h.RabbitMQ, versionPattern},
		{"image", h.Image, imagePattern}, {"image ID", h.ImageID, imageIDPattern},
	}
	if len(h.Nodes) == 0 || len(h.Nodes) > maxNodes {
		return fmt.Errorf("the header lists %d nodes", len(h.Nodes))
	}
	for i, node := range h.Nodes {
		if slices.Contains(h.Nodes[:i], node) {
			return fmt.Errorf("the header lists the node %q twice", node)
		}
		fields = append(fields, field{"node name", node, namePattern})
	}
	for _, f := range fields {
		if !f.pattern.MatchString(f.value) {
			return fmt.Errorf("the header contains the invalid %s %.200q", f.name, f.value)
		}
	}
	if h.Memory < 0 {
		return errors.New("the header contains a negative memory limit")
	}
	return nil
}

// validate returns an error if the manifest refers to something that is not in the archive.
func (m Manifest) validate() error {
	if !slices.Contains(m.Nodes, m.Base) {
		return fmt.Errorf("the manifest names the unknown node %.200q", m.Base)
	}
	for _, q := range m.Queues {
		onNode := slices.ContainsFunc(m.Nodes, func(node string) bool { return topology.NodeName(node) == q.Node })
		knownType := q.Type == plan.Classic || q.Type == plan.Quorum || q.Type == plan.Stream
		if !onNode || !knownType || q.Messages < 0 {
			return fmt.Errorf("the manifest has an invalid entry for the queue %.200q", q.Name)
		}
	}
	return nil
}

// DataPaths returns the paths in a node's volume that make up its data. The volume may also contain old
// data that was set aside.
func DataPaths(node string) []string {
	dir := "mnesia/" + topology.NodeName(node)
	return []string{topology.IdentityFile, dir + "-feature_flags", dir}
}
