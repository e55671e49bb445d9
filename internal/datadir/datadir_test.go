package datadir

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

func TestDecide(t *testing.T) {
	const (
		owner = "OWNER"
		a     = "/a/warren-prod-rabbit1"
		b     = "/b/warren-prod-rabbit1"
	)
	// These describe what a volume or directory can contain: nothing, files without Warren's markers, the
	// node's current data, or an outdated copy of it. The token is a random value that identifies one copy of
	// the data.
	empty := contents{empty: true}
	full := contents{}
	own := contents{owner: owner, token: "T"}
	older := contents{owner: owner, token: "OLD"}
	// These are records of where the data is: in directory a, or in a with an unfinished move to b.
	inA := topology.DataLocation{Directory: a, Token: "T"}
	movingToB := topology.DataLocation{Directory: a, Token: "T", Leftover: new(b)}
	for name, test := range map[string]struct {
		// The unkeyed fields of observed are the recorded location, and the contents of the volume, of the
		// recorded location and of the requested location.
		observed observation
		request  Request
		want     Action
		wantErr  string
	}{
		"a new node": {
			observation{volume: empty, current: empty, requested: empty}, Request{Directory: a}, Move, "",
		},
		"from the volume": {
			observation{volume: full, current: full, requested: empty}, Request{Directory: a}, Move, "",
		},
		"to the volume": {
			observation{inA, empty, own, empty}, Request{}, Move, "",
		},
		"nothing changes": {
			observation{inA, empty, own, own}, Request{Directory: a}, Keep, "",
		},
		"an interrupted move": {
			observation{movingToB, empty, own, older}, Request{Directory: b}, Move, "",
		},
		"another mount point": {
			observation{inA, empty, empty, own}, Request{Directory: b}, Adopt, "",
		},
		"a lost volume": {
			observation{volume: empty, current: empty, requested: own},
			Request{Directory: a, LastToken: "T"}, Adopt, "",
		},

		"a lost volume, and a new disk": {
			observation{volume: empty, current: empty, requested: contents{empty: true, device: "2"}},
			Request{Directory: a, LastToken: "T", HadOwnDisk: true}, Move, "",
		},
		"a lost volume, and no disk": {
			observation{volume: empty, current: empty, requested: empty},
			Request{Directory: a, LastToken: "T", HadOwnDisk: true}, Keep, "not mounted",
		},
		"not mounted": {
			observation{inA, empty, empty, empty}, Request{Directory: a}, Keep, "not mounted",
		},
		"source not mounted": {
			observation{inA, empty, empty, empty}, Request{Directory: b}, Keep, "not mounted",
		},
		"an older disk is mounted": {
			observation{inA, empty, older, older}, Request{Directory: a}, Keep, "not mounted",
		},
		"the same data under two paths": {
			observation{inA, empty, own, own}, Request{Directory: b}, Keep, "Do not delete",
		},
		"unrelated files": {
			observation{movingToB, empty, own, full}, Request{Directory: b}, Keep, "not empty",
		},
		"into itself": {
			observation{inA, empty, own, empty}, Request{Directory: a + "/x"}, Keep, "is inside",
		},
		"no parent": {
			observation{inA, empty, own, contents{noParent: true, empty: true}}, Request{Directory: b}, Keep,
			"/b does not exist",
		},
		"a node that has run elsewhere": {
			observation{volume: empty, current: empty, requested: own}, Request{Directory: a}, Keep, "outdated",
		},
		"an old disk returns after the node was replaced": {
			observation{volume: empty, current: empty, requested: older}, Request{Directory: a, LastToken: "T"}, Keep,
			"outdated",
		},
		"data in both places": {
			observation{volume: full, current: full, requested: own}, Request{Directory: a, LastToken: "T"}, Keep,
			"Move that directory away",
		},
		"another stack's data": {
			observation{volume: empty, current: empty, requested: contents{owner: "OTHER", token: "T"}},
			Request{Directory: a, LastToken: "T"}, Keep, "not empty",
		},
	} {
		t.Run(name, func(t *testing.T) {
			action, err := decide(test.observed, test.request, owner)
			if test.wantErr != "" {
				require.ErrorContains(t, err, test.wantErr)
				return
			}
			require.NoError(t, err)
			assert.Equal(t, test.want, action)
		})
	}
}
