// Package fakeengine is a Docker engine for tests of faults. All containers run on it, and it has no image.
package fakeengine

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/docker/docker/pkg/stdcopy"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
	"warren/topology/stackconfig"
)

// apiVersion is that of the engine's API. Clients put it before the paths of all requests but the first.
const apiVersion = "1.41"

// Engine is a Docker engine that writes down what it is asked for.
type Engine struct {
	// Answers take the place of its usual ones, by patterns of http.ServeMux such as "GET /containers/json".
	Answers map[string]http.HandlerFunc
	// Run says what a command in a container prints, and its exit status. Without it, each succeeds silently.
	Run func(command []string) (printed string, status int)

	mu       sync.Mutex
	requests []string
	results  []result
}

// result is what a command has left.
type result struct {
	printed string
	status  int
}

// Start has the engine answer until the test ends, and returns where. DOCKER_HOST names it as well.
func (e *Engine) Start(t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(e.handler())
	t.Cleanup(server.Close)
	address := "tcp://" + server.Listener.Addr().String()
	t.Setenv("DOCKER_HOST", address)
	t.Setenv("DOCKER_TLS_VERIFY", "")
	return address
}

// Open opens a stack. One without hosts is on the engine that was started last.
func Open(t *testing.T, config stackconfig.Config) *cluster.Cluster {
	t.Helper()
	described, err := stackconfig.New("test", config)
	require.NoError(t, err)
	c, err := cluster.Open(described.Outputs(topology.Secrets{}))
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Hosts are three hosts, each in a zone of its own. Only the first has an engine that may answer.
func Hosts(engine string) []topology.Host {
	return []topology.Host{
		{Name: "h1", Zone: "a", Engine: engine, Address: "192.0.2.1"},
		{Name: "h2", Zone: "b", Engine: "unix:///nosuch2", Address: "192.0.2.2"},
		{Name: "h3", Zone: "c", Engine: "unix:///nosuch3", Address: "192.0.2.3"},
	}
}

// Requests are those that were made, such as "DELETE /containers/x".
func (e *Engine) Requests() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.requests)
}

// Says returns an answer of JSON.
func Says(answer string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, answer) }
}

// Missing answers that there is no such thing.
func Missing(w http.ResponseWriter, _ *http.Request) {
	w.WriteHeader(http.StatusNotFound)
	_, _ = io.WriteString(w, `{"message": "no such thing"}`)
}

func (e *Engine) handler() http.Handler {
	answers := map[string]http.HandlerFunc{
		"/":                            Says("{}"),
		"GET /images/":                 Missing,
		"GET /containers/json":         Says("[]"),
		"GET /containers/{name}/json":  Says(`{"State": {"Status": "running"}, "HostConfig": {}}`),
		"POST /containers/{name}/wait": Says(`{"StatusCode": 137}`),
		"POST /containers/{name}/exec": e.run,
		"POST /exec/{id}/start":        e.attach,
		"GET /exec/{id}/json": func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, `{"ExitCode": %d}`, e.resultOf(r).status)
		},
	}
	maps.Copy(answers, e.Answers)
	mux := http.NewServeMux()
	for pattern, answer := range answers {
		mux.HandleFunc(pattern, answer)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.URL.Path = strings.TrimPrefix(r.URL.Path, "/v"+apiVersion)
		e.mu.Lock()
		e.requests = append(e.requests, r.Method+" "+r.URL.Path)
		e.mu.Unlock()
		w.Header().Set("Api-Version", apiVersion)
		w.Header().Set("Content-Type", "application/json")
		mux.ServeHTTP(w, r)
	})
}

// run runs a command in a container. What it printed is asked for later.
func (e *Engine) run(w http.ResponseWriter, r *http.Request) {
	var asked struct{ Cmd []string }
	if err := json.NewDecoder(r.Body).Decode(&asked); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var left result
	if e.Run != nil {
		left.printed, left.status = e.Run(asked.Cmd)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	fmt.Fprintf(w, `{"Id": "%d"}`, len(e.results))
	e.results = append(e.results, left)
}

// resultOf is that of the command that a request is about.
func (e *Engine) resultOf(r *http.Request) result {
	e.mu.Lock()
	defer e.mu.Unlock()
	id, _ := strconv.Atoi(r.PathValue("id")) // which the engine has given
	return e.results[id]
}

// attach prints what a command has printed, over the connection itself.
func (e *Engine) attach(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // a connection that is closed before that loses the answer
	connection, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer connection.Close()
	_, _ = io.WriteString(connection,
		"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
	_, _ = io.WriteString(stdcopy.NewStdWriter(connection, stdcopy.Stdout), e.resultOf(r).printed)
}
