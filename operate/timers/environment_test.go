package timers

import (
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/pulumienv"
)

func TestUnitsOmitABackendWithCredentials(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("Pulumi.yaml", []byte("name: q\nruntime: warren\n"), 0o600))
	t.Setenv("PULUMI_BACKEND_URL", "postgres://db/states?password=s3cret")
	t.Setenv("DOCKER_HOST", "ssh://ops@192.0.2.1")
	environment, secretNames, err := CurrentEnvironment(t.Context(), "prod")
	require.NoError(t, err)
	assert.NotContains(t, environment.Variables, "PULUMI_BACKEND_URL")
	assert.Contains(t, secretNames, "PULUMI_BACKEND_URL")
	assert.Contains(t, environment.Variables, "DOCKER_HOST")
}

func TestUnitsKeepTheBackendOfTheCurrentLogin(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("Pulumi.yaml", []byte("name: warren\nmain: infra\n"), 0o600))
	pulumienv.LogIn(t, "s3://states")
	environment, _, err := CurrentEnvironment(t.Context(), "acme/prod")
	require.NoError(t, err)
	assert.Equal(t, "s3://states", environment.Variables["PULUMI_BACKEND_URL"])
	for name := range Renewal().Units(environment) {
		assert.NotContains(t, name, "acme")
	}
}
