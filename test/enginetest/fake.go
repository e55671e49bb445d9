// Package enginetest is a fake Docker engine for tests. It speaks the engine's API, so that the real client
// is tested with the code that uses it.
package enginetest

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errhttp"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"

	"warren/internal/engine"
	"warren/topology"
)

// apiVersion is that of Docker 20.10. Clients put it before the paths of all requests but the first.
const apiVersion = "1.41"

// emptyDataDirectory is what package datadir reads from an empty volume or directory on a large disk.
const emptyDataDirectory = "0 1 1000000000000\n\n\n\n"

// createdID is the ID of every container that a Fake creates.
const createdID = "created"

// Fake is a Docker engine with plenty of everything, which writes down what it is asked for. It is remote by
// default, so that this machine's ports and disk don't matter.
type Fake struct {
	// Answers take the place of the usual ones, by patterns of http.ServeMux such as "GET /containers/json".
	Answers map[string]http.HandlerFunc
	// Down is why the engine does not answer.
	Down error
	// Local makes it an engine of this machine.
	Local bool
	// Unused reports that Pulumi uses another engine.
	Unused bool
	// Memory is what its machine has, in bytes. 0 means plenty.
	Memory int64
	// Root is the folder of the engine's data.
	Root string
	// Missing are images that are not there, and what their registry says about them.
	Missing map[string]error
	// Containers are those on the engine.
	Containers []container.Summary
	// Volumes is how many nodes have a volume: rabbit1, rabbit2 and so on.
	Volumes int
	// Networks are the networks with the stack's label, VolumeLabels further labels of the volumes.
	Networks     []network.Network
	VolumeLabels map[string]string
	// Publishes are the ports that containers are configured to publish, by the container's ID.
	Publishes map[string][]int
	// Logs are the logs of containers by name. Only one that the engine has created exists without a log.
	Logs map[string]string
	// Files are the files that every container has, by path.
	Files map[string]string
	// States are what inspecting a container finds, one after the other. The last one stays. Without any,
	// containers with names of Warren's run and are healthy, or are jobs that have succeeded, and
	// there are no others.
	States []State
	// Run says what a command in a container prints, and its exit status. Without it, each succeeds silently.
	Run func(command []string) (printed string, status int)

	// Removed are the containers that were removed, Killed those that were sent a signal, and so on.
	Removed, Killed, Started, Stopped []string
	// Execs are the commands that were run.
	Execs []container.ExecCreateRequest

	mu       sync.Mutex
	mux      *http.ServeMux
	requests []string
	results  []engine.Result // of Execs
}

// State is what inspecting a container finds.
type State struct {
	Restarts int
	Health   container.HealthStatus
	// Exited reports that the container has ended, with ExitCode.
	Exited   bool
	ExitCode int
	Labels   map[string]string
}

// Prints returns a Fake's Run by which commands succeed and print texts, one after the other. The last one
// stays.
func Prints(texts ...string) func([]string) (string, int) {
	var mu sync.Mutex
	return func([]string) (string, int) {
		mu.Lock()
		defer mu.Unlock()
		return next(&texts), 0
	}
}

// next takes the first of some values, unless it is the last.
func next[T any](values *[]T) T {
	first := (*values)[0]
	if len(*values) > 1 {
		*values = (*values)[1:]
	}
	return first
}

// Start has the engine answer at a port until the test ends, and returns where. DOCKER_HOST names it as well.
func (f *Fake) Start(t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(f)
	t.Cleanup(server.Close)
	address := "tcp://" + server.Listener.Addr().String()
	t.Setenv("DOCKER_HOST", address)
	t.Setenv("DOCKER_TLS_VERIFY", "")
	return address
}

// On returns a client of the engine as that of a host. It needs no port, so that it works in a bubble of
// package synctest, and leaves nothing to be closed.
func (f *Fake) On(host string) *engine.Client {
	address := "tcp://elsewhere:2375"
	if f.Local {
		address = "unix:///var/run/docker.sock"
	}
	docker, err := client.New(client.WithHost(address), client.WithAPIVersion(apiVersion),
		client.WithDialContext(f.dial))
	if err != nil {
		panic(err) // the options are constant
	}
	return &engine.Client{Client: docker, Host: host}
}

// Client returns a client of the engine, as On does.
func (f *Fake) Client() *engine.Client { return f.On("") }

// Group returns the engine as the only one of a stack.
func (f *Fake) Group() engine.Group { return engine.Group{f.Client()} }

// dial returns a connection in memory that serves one request.
func (f *Fake) dial(context.Context, string, string) (net.Conn, error) {
	if f.Down != nil {
		return nil, f.Down
	}
	ours, theirs := net.Pipe()
	server := &http.Server{Handler: f} //nolint:gosec // nobody else can connect
	server.SetKeepAlivesEnabled(false)
	go server.Serve(&pipeListener{conn: theirs}) //nolint:errcheck // it ends when it has accepted the pipe
	return ours, nil
}

// pipeListener accepts one connection.
type pipeListener struct {
	conn     net.Conn
	accepted bool
}

func (l *pipeListener) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.conn, nil
}

func (l *pipeListener) Close() error   { return nil }
func (l *pipeListener) Addr() net.Addr { return l.conn.LocalAddr() }

// Requests are those that were made, such as "DELETE /containers/x".
func (f *Fake) Requests() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.requests)
}

// ServeHTTP answers a request of the engine's API.
func (f *Fake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.URL.Path = strings.TrimPrefix(r.URL.Path, "/v"+apiVersion)
	f.mu.Lock()
	f.requests = append(f.requests, r.Method+" "+r.URL.Path)
	if f.mux == nil {
		f.mux = f.routes()
	}
	f.mu.Unlock()
	w.Header().Set("Api-Version", apiVersion)
	w.Header().Set("Content-Type", "application/json")
	f.mux.ServeHTTP(w, r)
}

// Says returns an answer of JSON.
func Says(answer string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, answer) }
}

// Fails returns an answer with a status and what is wrong.
func Fails(status int, message string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"message": %q}`, message)
	}
}

// Missing answers that there is no such thing.
func Missing(w http.ResponseWriter, r *http.Request) {
	Fails(http.StatusNotFound, "no such thing")(w, r)
}

// Frame is text on a stream, as the engine sends the output of what has no terminal.
func Frame(stream stdcopy.StdType, text string) string {
	return string(binary.BigEndian.AppendUint32([]byte{byte(stream), 0, 0, 0}, uint32(len(text)))) + text
}

func (f *Fake) routes() *http.ServeMux {
	answers := map[string]http.HandlerFunc{
		"/":                              Says("{}"),
		"GET /info":                      f.json(f.info),
		"GET /images/":                   f.json(f.inspectImage),
		"POST /images/create":            f.json(f.pull),
		"GET /volumes":                   f.json(f.listVolumes),
		"GET /networks":                  f.json(f.listNetworks),
		"GET /containers/json":           f.json(f.listContainers),
		"GET /containers/{name}/json":    f.json(f.inspect),
		"GET /containers/{name}/logs":    f.logs,
		"GET /containers/{name}/archive": f.archive,
		"POST /containers/create":        Says(`{"Id": "` + createdID + `"}`),
		"POST /containers/{name}/start":  f.note(&f.Started),
		"POST /containers/{name}/stop":   f.note(&f.Stopped),
		"POST /containers/{name}/kill":   f.note(&f.Killed),
		"DELETE /containers/{name}":      f.note(&f.Removed),
		"POST /containers/{name}/wait":   Says(`{"StatusCode": 0}`),
		"POST /containers/{name}/exec":   f.createExec,
		"POST /containers/{name}/attach": func(w http.ResponseWriter, r *http.Request) { upgrade(w, r, "") },
		"POST /exec/{id}/start":          f.attachExec,
		"GET /exec/{id}/json": func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, `{"ExitCode": %d}`, f.resultOf(r).ExitCode)
		},
	}
	maps.Copy(answers, f.Answers)
	mux := http.NewServeMux()
	for pattern, answer := range answers {
		mux.HandleFunc(pattern, answer)
	}
	return mux
}

// json answers with what a function returns, which it calls under the lock.
func (f *Fake) json(answer func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		f.mu.Lock()
		defer f.mu.Unlock()
		value, err := answer(r)
		if err != nil {
			Fails(errhttp.ToHTTP(err), err.Error())(w, r)
			return
		}
		_ = json.NewEncoder(w).Encode(value) // the client tells if it has not got all
	}
}

// note adds the container of a request to a list.
func (f *Fake) note(names *[]string) http.HandlerFunc {
	return f.json(func(r *http.Request) (any, error) {
		*names = append(*names, r.PathValue("name"))
		return nil, nil
	})
}

func (f *Fake) info(*http.Request) (any, error) {
	return system.Info{MemTotal: cmp.Or(f.Memory, 64<<30), DockerRootDir: f.Root, Architecture: "x86_64"}, nil
}

// imageOf is the image in a path such as /images/library/rabbitmq:4/json.
func imageOf(r *http.Request) string {
	_, name, _ := strings.Cut(r.URL.Path[1:], "/")
	return strings.TrimSuffix(name, "/json")
}

func (f *Fake) inspectImage(r *http.Request) (any, error) {
	if _, missing := f.Missing[imageOf(r)]; missing {
		return nil, errdefs.ErrNotFound
	}
	return struct{}{}, nil
}

// pull gets a missing image, unless its registry has an error for it.
func (f *Fake) pull(r *http.Request) (any, error) {
	image := strings.TrimPrefix(r.FormValue("fromImage"), "docker.io/library/") + ":" + r.FormValue("tag")
	if err := f.Missing[image]; err != nil {
		return nil, err
	}
	delete(f.Missing, image)
	return struct{}{}, nil
}

func (f *Fake) listVolumes(*http.Request) (any, error) {
	var list volume.ListResponse
	for i := range f.Volumes {
		node := fmt.Sprintf("rabbit%d", i+1)
		labels := map[string]string{
			topology.LabelStack: Stack, topology.LabelRole: topology.RoleNode, topology.LabelNode: node,
		}
		maps.Copy(labels, f.VolumeLabels)
		name := fmt.Sprintf("warren-%s-%s-data", Stack, node)
		list.Volumes = append(list.Volumes, volume.Volume{Name: name, Labels: labels})
	}
	return list, nil
}

// filter returns the values that a request for a list asks for by a term.
func filter(r *http.Request, term string) []string {
	var filters client.Filters
	_ = json.Unmarshal([]byte(r.FormValue("filters")), &filters) // there may be none
	return slices.Collect(maps.Keys(filters[term]))
}

// listNetworks lists the networks of the stack, or finds one that Pulumi has made by its ID.
func (f *Fake) listNetworks(r *http.Request) (any, error) {
	switch ids := filter(r, "id"); {
	case len(ids) == 0:
		return f.Networks, nil
	case f.Unused:
		return []network.Network{}, nil
	default:
		return []network.Network{{ID: ids[0]}}, nil
	}
}

// listContainers lists containers by their labels.
func (f *Fake) listContainers(r *http.Request) (any, error) {
	return slices.DeleteFunc(slices.Clone(f.Containers), func(c container.Summary) bool {
		return slices.ContainsFunc(filter(r, "label"), func(label string) bool {
			key, wanted, hasValue := strings.Cut(label, "=")
			value, has := c.Labels[key]
			return !has || hasValue && value != wanted
		})
	}), nil
}

// inspect returns the next state, or what the container is configured to publish.
func (f *Fake) inspect(r *http.Request) (any, error) {
	name, state := r.PathValue("name"), State{Health: container.Healthy}
	bindings := network.PortMap{}
	ports, publishes := f.Publishes[name]
	switch {
	case publishes:
		for _, number := range ports {
			port := strconv.Itoa(number)
			bindings[network.MustParsePort(port)] = []network.PortBinding{{HostPort: port}}
		}
	case len(f.States) > 0:
		state = next(&f.States)
	case !strings.HasPrefix(name, "warren-"):
		return nil, errdefs.ErrNotFound
	default:
		state.Exited = slices.ContainsFunc(
			[]string{topology.JoinJobSuffix, topology.ConfigSuffix, topology.ReconcileJobHost},
			func(job string) bool { return strings.HasSuffix(name, job) })
	}
	status := container.StateRunning
	if state.Exited {
		status = container.StateExited
	}
	return container.InspectResponse{
		ID: name, RestartCount: state.Restarts,
		Config:     &container.Config{Labels: state.Labels},
		HostConfig: &container.HostConfig{PortBindings: bindings},
		State: &container.State{
			Status: status, Running: !state.Exited, ExitCode: state.ExitCode,
			Health: &container.Health{Status: state.Health},
		},
	}, nil
}

func (f *Fake) logs(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	log, exists := f.Logs[name]
	if !exists && name != createdID {
		Missing(w, r)
		return
	}
	_, _ = io.WriteString(w, Frame(stdcopy.Stdout, log))
}

// archive answers with one of Files, as a tar archive.
func (f *Fake) archive(w http.ResponseWriter, r *http.Request) {
	content := f.Files[r.FormValue("path")]
	w.Header().Set("X-Docker-Container-Path-Stat", "e30=") // {} in base64
	archive := tar.NewWriter(w)
	_ = archive.WriteHeader(&tar.Header{Name: "file", Size: int64(len(content))}) // the client tells of errors
	_, _ = io.WriteString(archive, content)
}

// createExec runs a command in a container. What it printed is asked for later.
func (f *Fake) createExec(w http.ResponseWriter, r *http.Request) {
	var asked container.ExecCreateRequest
	if err := json.NewDecoder(r.Body).Decode(&asked); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var result engine.Result
	if f.Run != nil {
		result.Stdout, result.ExitCode = f.Run(asked.Cmd)
	} else if strings.Contains(strings.Join(asked.Cmd, " "), topology.LocationFile) {
		result.Stdout = emptyDataDirectory
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	fmt.Fprintf(w, `{"Id": "%d"}`, len(f.results))
	f.Execs, f.results = append(f.Execs, asked), append(f.results, result)
}

// resultOf is that of the command that a request is about.
func (f *Fake) resultOf(r *http.Request) engine.Result {
	f.mu.Lock()
	defer f.mu.Unlock()
	id, _ := strconv.Atoi(r.PathValue("id")) // which the engine has given
	return f.results[id]
}

// attachExec prints what a command has printed, over the connection itself.
func (f *Fake) attachExec(w http.ResponseWriter, r *http.Request) {
	upgrade(w, r, f.resultOf(r).Stdout)
}

// upgrade takes over the connection of a request, and sends a text on it as standard output.
func upgrade(w http.ResponseWriter, r *http.Request, stdout string) {
	_, _ = io.Copy(io.Discard, r.Body) // a connection that is closed before that loses the answer
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer conn.Close()
	_, _ = io.WriteString(conn,
		"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"+
			Frame(stdcopy.Stdout, stdout))
}
