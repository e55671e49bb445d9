package peer

import (
	"bufio"
	"bytes"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzAStrangerHasNoEffect(f *testing.F) {
	for _, path := range []string{"/status", "/metrics", "/health", "/result", "/a/../%68ealth", "*"} {
		f.Add([]byte("GET " + path + " HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Forwarded-For: 127.0.0.1\r\n\r\n"))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		request, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(raw)))
		if err != nil {
			return
		}
		request.RemoteAddr = "192.0.2.1:1"
		b := NewServer(Done, nil)
		b.SetResult("the result")
		answer := httptest.NewRecorder()
		b.Handler().ServeHTTP(answer, request)
		require.Empty(t, b.told)
		require.NotEqual(t, "\"the result\"\n", answer.Body.String())
	})
}
