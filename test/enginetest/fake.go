// Package enginetest provides a fake Docker engine for tests. The fake implements the engine's HTTP API, so
// the real client is tested together with the code that uses it.
package enginetest

import (
	"archive/tar"
	"bufio"
	"bytes"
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

// apiVersion is the API version of Docker 20.10. A client learns the version from its initial ping, and
// then prefixes the path of each request with it, as in /v1.41/info.
const apiVersion = "1.41"

// emptyDataDirectory is the output of the command with which package datadir inspects a node's data. It
// describes an empty volume or directory on a large disk.
const emptyDataDirectory = "0 1 1000000000000\n\n\n\n"

// createdID is the ID of every container that a Fake creates.
const createdID = "created"

// Fake is a Docker engine that has ample resources and records the requests that it receives. By default it
// appears to be remote, so that the ports and disks of the test machine do not matter.
type Fake struct {
	// Handlers overrides the default handlers. The keys are http.ServeMux patterns, such as "GET
	// /containers/json".
	Handlers map[string]http.HandlerFunc
	// DialError, if set, is the error with which every in-memory connection attempt fails.
	DialError error
	// Local gives the clients from ClientFor a Unix socket address, so that the code under test treats the
	// engine as running on this machine.
	Local bool
	// PulumiUsesOtherEngine simulates that Pulumi has deployed to a different Docker engine. A lookup of
	// Pulumi's network by its ID then finds nothing on this engine.
	PulumiUsesOtherEngine bool
	// Memory is the memory of the engine's machine in bytes. The default is 64 GiB.
	Memory int64
	// NoSwapLimit makes the engine report that it cannot limit a container's swap.
	NoSwapLimit bool
	// DataRoot is the engine's data directory.
	DataRoot string
	// MissingImages contains the images that the engine does not have. The value is the error that a pull
	// returns, or nil if the pull succeeds.
	MissingImages map[string]error
	// Containers lists the containers on the engine.
	Containers []container.Summary
	// VolumeCount is the number of node volumes on the engine. They belong to rabbit1, rabbit2 and so on.
	VolumeCount int
	// Networks lists the networks that have the stack's label. VolumeLabels contains additional labels for the
	// volumes.
	Networks     []network.Network
	VolumeLabels map[string]string
	// PublishedPorts lists the ports that each container is configured to publish, by container ID.
	PublishedPorts map[string][]int
	// Logs contains the log of each container, by name. Requesting the log of any other container fails,
	// except for a container that was created through the fake (createdID).
	Logs map[string]string
	// Files contains the files that every container has, by path.
	Files map[string]string
	// States lists the results of successive container inspections. The last result is repeated. If States is
	// empty, only containers whose names start with "warren-" exist. They are running and healthy, except for
	// jobs, which have succeeded.
	States []State
	// Run returns the output and exit status of a command in a container. If it is nil, every command succeeds
	// silently.
	Run func(command []string) (printed string, status int)

	// These fields record the names of containers: those that were removed, those that were sent a signal
	// (Killed), those that were started, and those that were stopped.
	Removed, Killed, Started, Stopped []string
	// Execs records the commands that were run.
	Execs []container.ExecCreateRequest

	mu       sync.Mutex
	mux      *http.ServeMux
	requests []string
	attached []net.Conn
	results  []engine.Result // The results of Execs, in the same order.
}

// State is the result of inspecting a container.
type State struct {
	// Restarts is the number of times that the engine has restarted the container.
	Restarts int
	Health   container.HealthStatus
	// Exited reports whether the container has exited. ExitCode is its exit status.
	Exited   bool
	ExitCode int
	Labels   map[string]string
}

// Prints returns a function for Fake.Run that makes successive commands succeed with the given outputs. The
// last output is repeated.
func Prints(outputs ...string) func([]string) (string, int) {
	var mu sync.Mutex
	return func([]string) (string, int) {
		mu.Lock()
		defer mu.Unlock()
		return popOrRepeat(&outputs), 0
	}
}

// popOrRepeat returns the first value, and removes it from the slice unless it is the only value left.
func popOrRepeat[T any](values *[]T) T {
	first := (*values)[0]
	if len(*values) > 1 {
		*values = (*values)[1:]
	}
	return first
}

// Start serves the engine on a TCP port until the test ends. It sets DOCKER_HOST to the address, and
// returns the address.
func (f *Fake) Start(t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(f)
	t.Cleanup(server.Close)
	address := "tcp://" + server.Listener.Addr().String()
	t.Setenv("DOCKER_HOST", address)
	t.Setenv("DOCKER_TLS_VERIFY", "")
	return address
}

// ClientFor returns a client that treats the fake as the engine of the named host. The client uses
// in-memory connections, so it works in a synctest bubble and does not need to be closed.
func (f *Fake) ClientFor(host string) *engine.Client {
	address := "tcp://elsewhere:2375"
	if f.Local {
		address = "unix:///var/run/docker.sock"
	}
	// The idle pool is disabled, because it would keep the connection of a request that is canceled while it
	// dials. DisableKeepAlives would also make the server close the pipe before it has read the request body.
	transport := &http.Transport{DialContext: f.dial, MaxIdleConnsPerHost: -1}
	docker, err := client.New(client.WithHost(address), client.WithAPIVersion(apiVersion),
		client.WithHTTPClient(&http.Client{Transport: transport}))
	if err != nil {
		panic(err) // The options are always valid.
	}
	return &engine.Client{Client: docker, Host: host}
}

// Client returns a client without a host name. See [Fake.ClientFor].
func (f *Fake) Client() *engine.Client { return f.ClientFor("") }

// Group returns an engine group that contains only the fake.
func (f *Fake) Group() engine.Group { return engine.Group{f.Client()} }

// dial returns an in-memory connection that serves one request.
func (f *Fake) dial(context.Context, string, string) (net.Conn, error) {
	if f.DialError != nil {
		return nil, f.DialError
	}
	clientConn, serverConn := net.Pipe()
	server := &http.Server{Handler: http.HandlerFunc(f.serveWholeRequest)} //nolint:gosec // It is private.
	server.SetKeepAlivesEnabled(false)
	go server.Serve(&pipeListener{conn: serverConn}) //nolint:errcheck // Serve returns after accepting the pipe.
	return clientConn, nil
}

// serveWholeRequest reads the body before it handles a request. After an unread body, the server would sleep
// before it closes the connection, and so outlive a synctest bubble.
func (f *Fake) serveWholeRequest(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // The client has gone.
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	f.ServeHTTP(w, r)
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

// Requests returns the requests received so far, such as "DELETE /containers/x".
func (f *Fake) Requests() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.requests)
}

// ServeHTTP handles a request to the Docker API.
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

// RespondJSON returns a handler that responds with the given JSON text.
func RespondJSON(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }
}

// RespondError returns a handler that responds with an error status and message.
func RespondError(status int, message string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"message": %q}`, message)
	}
}

// NotFound is a handler that responds with status 404.
func NotFound(w http.ResponseWriter, r *http.Request) {
	RespondError(http.StatusNotFound, "no such thing")(w, r)
}

// Frame encodes text as one frame of the multiplexed stream that Docker uses for containers without a
// terminal.
func Frame(stream stdcopy.StdType, text string) string {
	return string(binary.BigEndian.AppendUint32([]byte{byte(stream), 0, 0, 0}, uint32(len(text)))) + text
}

func (f *Fake) routes() *http.ServeMux {
	handlers := map[string]http.HandlerFunc{
		"/":                              RespondJSON("{}"),
		"GET /info":                      f.jsonHandler(f.info),
		"GET /images/":                   f.jsonHandler(f.inspectImage),
		"POST /images/create":            f.jsonHandler(f.pull),
		"GET /volumes":                   f.jsonHandler(f.listVolumes),
		"GET /networks":                  f.jsonHandler(f.listNetworks),
		"GET /containers/json":           f.jsonHandler(f.listContainers),
		"GET /containers/{name}/json":    f.jsonHandler(f.inspect),
		"GET /containers/{name}/logs":    f.logs,
		"GET /containers/{name}/archive": f.archive,
		"POST /containers/create":        RespondJSON(`{"Id": "` + createdID + `"}`),
		"POST /containers/{name}/start":  f.recordName(&f.Started),
		"POST /containers/{name}/stop":   f.recordName(&f.Stopped),
		"POST /containers/{name}/kill":   f.recordName(&f.Killed),
		"DELETE /containers/{name}":      f.recordName(&f.Removed),
		"POST /containers/{name}/wait":   RespondJSON(`{"StatusCode": 0}`),
		"POST /containers/{name}/exec":   f.createExec,
		"POST /containers/{name}/attach": f.attachAndEcho,
		"POST /exec/{id}/start":          f.attachExec,
		"GET /exec/{id}/json": func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, `{"ExitCode": %d}`, f.resultOf(r).ExitCode)
		},
	}
	maps.Copy(handlers, f.Handlers)
	mux := http.NewServeMux()
	for pattern, handler := range handlers {
		mux.HandleFunc(pattern, handler)
	}
	return mux
}

// jsonHandler returns a handler that calls respond while holding the lock, and encodes its result as JSON.
func (f *Fake) jsonHandler(respond func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		f.mu.Lock()
		defer f.mu.Unlock()
		value, err := respond(r)
		if err != nil {
			RespondError(errhttp.ToHTTP(err), err.Error())(w, r)
			return
		}
		// An error can be ignored here, because the client then receives a truncated response and reports that.
		_ = json.NewEncoder(w).Encode(value)
	}
}

// recordName returns a handler that appends the name of the request's container to a list.
func (f *Fake) recordName(names *[]string) http.HandlerFunc {
	return f.jsonHandler(func(r *http.Request) (any, error) {
		*names = append(*names, r.PathValue("name"))
		return nil, nil
	})
}

func (f *Fake) info(*http.Request) (any, error) {
	return system.Info{
		MemTotal: cmp.Or(f.Memory, 64<<30), SwapLimit: !f.NoSwapLimit,
		DockerRootDir: f.DataRoot, Architecture: "x86_64",
	}, nil
}

// imageOf returns the image name from a request path such as /images/library/rabbitmq:4/json.
func imageOf(r *http.Request) string {
	_, name, _ := strings.Cut(r.URL.Path[1:], "/")
	return strings.TrimSuffix(name, "/json")
}

func (f *Fake) inspectImage(r *http.Request) (any, error) {
	if _, missing := f.MissingImages[imageOf(r)]; missing {
		return nil, errdefs.ErrNotFound
	}
	return struct{}{}, nil
}

// pull makes a missing image available, unless MissingImages contains an error for it.
func (f *Fake) pull(r *http.Request) (any, error) {
	image := strings.TrimPrefix(r.FormValue("fromImage"), "docker.io/library/") + ":" + r.FormValue("tag")
	if err := f.MissingImages[image]; err != nil {
		return nil, err
	}
	delete(f.MissingImages, image)
	return struct{}{}, nil
}

func (f *Fake) listVolumes(*http.Request) (any, error) {
	var list volume.ListResponse
	for i := range f.VolumeCount {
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

// filterValues returns the values of one filter in a list request.
func filterValues(r *http.Request, term string) []string {
	var filters client.Filters
	_ = json.Unmarshal([]byte(r.FormValue("filters")), &filters) // The parameter is optional.
	return slices.Collect(maps.Keys(filters[term]))
}

// listNetworks lists the stack's networks or, if the request filters by ID, finds the network that Pulumi
// has created.
func (f *Fake) listNetworks(r *http.Request) (any, error) {
	ids := filterValues(r, "id")
	switch {
	case len(ids) == 0:
		return f.Networks, nil
	case f.PulumiUsesOtherEngine:
		return []network.Network{}, nil
	default:
		return []network.Network{{ID: ids[0]}}, nil
	}
}

// listContainers lists the containers that match the request's label filters.
func (f *Fake) listContainers(r *http.Request) (any, error) {
	return slices.DeleteFunc(slices.Clone(f.Containers), func(c container.Summary) bool {
		return slices.ContainsFunc(filterValues(r, "label"), func(label string) bool {
			key, wanted, hasValue := strings.Cut(label, "=")
			value, hasLabel := c.Labels[key]
			return !hasLabel || hasValue && value != wanted
		})
	}), nil
}

// inspect responds to a container inspection. A container that is listed in PublishedPorts is running and
// healthy, and has those port bindings. For any other container, the response is the next entry of States,
// or the default that is described there.
func (f *Fake) inspect(r *http.Request) (any, error) {
	name := r.PathValue("name")
	state := State{Health: container.Healthy}
	bindings := network.PortMap{}
	ports, publishes := f.PublishedPorts[name]
	switch {
	case publishes:
		for _, number := range ports {
			port := strconv.Itoa(number)
			bindings[network.MustParsePort(port)] = []network.PortBinding{{HostPort: port}}
		}
	case len(f.States) > 0:
		state = popOrRepeat(&f.States)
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
		Config:     &container.Config{Image: topology.OfficialImage, Labels: state.Labels},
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
		NotFound(w, r)
		return
	}
	_, _ = io.WriteString(w, Frame(stdcopy.Stdout, log))
}

// archive responds with a tar archive that contains the requested entry of Files.
func (f *Fake) archive(w http.ResponseWriter, r *http.Request) {
	content := f.Files[r.FormValue("path")]
	w.Header().Set("X-Docker-Container-Path-Stat", "e30=") // {} in base64
	archive := tar.NewWriter(w)
	// Errors can be ignored here, because the client then receives a broken archive and reports that.
	_ = archive.WriteHeader(&tar.Header{Name: "file", Size: int64(len(content))})
	_, _ = io.WriteString(archive, content)
}

// createExec handles a request to run a command in a container. It calls Run immediately, and stores the
// result for the requests that later fetch the output and the exit status.
func (f *Fake) createExec(w http.ResponseWriter, r *http.Request) {
	var request container.ExecCreateRequest
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var result engine.Result
	if f.Run != nil {
		result.Stdout, result.ExitCode = f.Run(request.Cmd)
	} else if strings.Contains(strings.Join(request.Cmd, " "), topology.LocationFile) {
		result.Stdout = emptyDataDirectory
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	fmt.Fprintf(w, `{"Id": "%d"}`, len(f.results))
	f.Execs = append(f.Execs, request)
	f.results = append(f.results, result)
}

// resultOf returns the result of the command that the request refers to.
func (f *Fake) resultOf(r *http.Request) engine.Result {
	f.mu.Lock()
	defer f.mu.Unlock()
	id, _ := strconv.Atoi(r.PathValue("id")) // The ID comes from createExec.
	return f.results[id]
}

// attachExec sends a command's output over the hijacked connection.
func (f *Fake) attachExec(w http.ResponseWriter, r *http.Request) {
	hijackAndSend(w, r, f.resultOf(r).Stdout)
}

// hijackAndSend hijacks the connection of a request, and sends stdout over it as the container's standard
// output.
func hijackAndSend(w http.ResponseWriter, r *http.Request, stdout string) {
	// Read the request body first. Closing a connection with unread data can discard the response.
	_, _ = io.Copy(io.Discard, r.Body)
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer conn.Close()
	_, _ = io.WriteString(conn, upgradeResponse+Frame(stdcopy.Stdout, stdout))
	// The same applies to the standard input, so end the output, and read until the client has finished.
	if socket, ok := conn.(interface{ CloseWrite() error }); ok {
		_ = socket.CloseWrite()
		_, _ = io.Copy(io.Discard, conn)
	}
}

const upgradeResponse = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"

// attachAndEcho attaches the client to a process that repeats each line of its input.
func (f *Fake) attachAndEcho(w http.ResponseWriter, _ *http.Request) {
	conn, input, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer conn.Close()
	f.mu.Lock()
	f.attached = append(f.attached, conn)
	f.mu.Unlock()
	_, _ = io.WriteString(conn, upgradeResponse)
	for lines := bufio.NewScanner(input); lines.Scan(); {
		_, _ = io.WriteString(conn, Frame(stdcopy.Stdout, lines.Text()+"\n"))
	}
}

// EndAttached ends the processes that clients are attached to, as when the lease of a lock expires.
func (f *Fake) EndAttached() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, conn := range f.attached {
		_ = conn.Close() // The client may have closed it already.
	}
	f.attached = nil
}
