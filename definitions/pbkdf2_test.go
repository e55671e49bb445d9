package definitions

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// pbkdf2Hash is a hash of the password "secret" with the salt "0123456789abcdef".
const pbkdf2Hash = "MDEyMzQ1Njc4OWFiY2RlZuIPR052AyBP95yMrd9eIsjUq7czo/k4NoT+ovX9tSv5"

func TestAPBKDF2HashIsKeptWhereRabbitMQCanVerifyIt(t *testing.T) {
	current := Target{Series: topology.Series{Major: 4, Minor: 4}}
	older := Target{Series: topology.Series{Major: 4, Minor: 3}}
	file := Source{Text: []byte("users: [{name: u, password_hash: '" + pbkdf2Hash + "', hashing_algorithm: " +
		pbkdf2Hashing + "}]")}
	app, err := Parse(current, file)
	require.NoError(t, err)
	_, err = Parse(older, file)
	assert.ErrorContains(t, err, "RabbitMQ 4.3 cannot verify")

	kept := Import(app, current, &Application{})
	assert.Equal(t, pbkdf2Hash, kept.Items[0].Text(KeyPasswordHash))
	assert.Equal(t, pbkdf2Hashing, kept.Items[0].Text(KeyHashingAlgorithm))
	replaced := Import(app, older, &Application{})
	assert.Equal(t, []string{"u"}, replaced.UsersWithoutHash())
	require.Len(t, replaced.Notes, 1)
	assert.True(t, replaced.Notes[0].NeedsAction)
}

func TestThePasswordOfAPBKDF2HashIsRecognized(t *testing.T) {
	assert.True(t, VerifyPassword(pbkdf2Hash, pbkdf2Hashing, "secret"))
	assert.False(t, VerifyPassword(pbkdf2Hash, pbkdf2Hashing, "other"))
	history := passwordHistory{}.with("key", password{hash: pbkdf2Hash}).with("key", password{plain: "new"})
	assert.True(t, history.hasReplaced("key", password{plain: "secret"}))
}
