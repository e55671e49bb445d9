package cluster

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/internal/rabbitmq"
)

// GET requests and modifying requests report an unsuccessful status in the same way.
func TestStatusErrorsIncludeRequestAndReason(t *testing.T) {
	c, node := clusterWithHandler(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			http.Error(w, `{"error":"not_authorized","reason":"Login failed"}`, http.StatusUnauthorized)
			return
		}
		http.Error(w, "busy", http.StatusServiceUnavailable)
	})
	var answer any
	err := c.Get(t.Context(), node, "queues?columns=name", &answer)
	assert.Equal(t, &rabbitmq.StatusError{Method: "GET", Path: "queues", Code: 401, Reason: "Login failed"}, err)
	assert.EqualError(t, err, "GET /api/queues: 401: Login failed")
	err = c.Send(t.Context(), node, RequestTimeout, http.MethodDelete, "users/u", nil)
	// The response body is not JSON with a reason, so the reason is the standard text for the status code.
	assert.Equal(t, &rabbitmq.StatusError{Method: "DELETE", Path: "users/u", Code: 503,
		Reason: "Service Unavailable"}, err)
	_, err = c.Management(t.Context(), node).ListUsers()
	assert.True(t, rabbitmq.IsUnauthorized(err), "errors from rabbit-hole are recognized too")
}
