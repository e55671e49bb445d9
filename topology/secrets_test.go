package topology

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSecretsAreRedacted(t *testing.T) {
	s := Secrets{AdminPassword: "hunter2", StatsPassword: "hunter2", ErlangCookie: "hunter2"}
	var log bytes.Buffer
	// Log and encode the secrets both as a value ("s") and through a pointer ("p").
	slog.New(slog.NewTextHandler(&log, nil)).Info("secrets", "s", s, "p", &s)
	asJSON, err := json.Marshal(map[string]any{"s": s, "p": &s})
	require.NoError(t, err)
	for _, output := range []string{
		s.String(), s.GoString(), fmt.Sprint(s), fmt.Sprintf("%v %+v %#v %s %q %x %d", s, s, s, s, s, s, s),
		fmt.Sprintf("%+v", struct{ S Secrets }{s}), fmt.Sprintf("%+v", &s), log.String(), string(asJSON),
	} {
		assert.NotContains(t, output, "hunter2")
		assert.NotContains(t, output, "68756e74657232", "hunter2 must not appear in hexadecimal either")
		assert.Contains(t, output, "redacted")
	}
}

func TestAgentPasswordDependsOnlyOnTheCookie(t *testing.T) {
	password := Secrets{ErlangCookie: "COOKIE"}.AgentPassword()
	assert.Equal(t, "rVFJ4kDjvcAT2Ootj48SXFLkgThvfKy5", password,
		"changing the derivation would lock the agent out of existing clusters")
	withOtherPasswords := Secrets{ErlangCookie: "COOKIE", AdminPassword: "a", StatsPassword: "b"}
	assert.Equal(t, password, withOtherPasswords.AgentPassword())
	assert.NotEqual(t, password, Secrets{ErlangCookie: "COOKIF"}.AgentPassword())
	assert.Regexp(t, `^[A-Za-z0-9_-]{32}$`, password, "the password must not need quoting")
}

func TestCookieFingerprint(t *testing.T) {
	fingerprint := Secrets{ErlangCookie: "COOKIE"}.CookieFingerprint("dev")
	assert.Equal(t, "751ddc0878a2fc46", fingerprint,
		"changing the algorithm would make every existing node appear to have a different cookie")
	assert.Equal(t, fingerprint, Secrets{ErlangCookie: "COOKIE", AdminPassword: "a"}.CookieFingerprint("dev"))
	assert.NotEqual(t, fingerprint, Secrets{ErlangCookie: "COOKIF"}.CookieFingerprint("dev"))
	assert.NotEqual(t, fingerprint, Secrets{ErlangCookie: "COOKIE"}.CookieFingerprint("staging"))
}
