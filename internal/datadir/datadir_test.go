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
		dirA  = "/a/warren-prod-rabbit1"
		dirB  = "/b/warren-prod-rabbit1"
	)
	// These describe what a volume or directory can contain: nothing, files without Warren's markers, the
	// node's current data, or an outdated copy of it. The token is a random value that identifies one copy of
	// the data.
	empty := contents{empty: true}
	unmarked := contents{}
	currentData := contents{owner: owner, token: "T"}
	outdatedData := contents{owner: owner, token: "OLD"}
	// These are records of where the data is: in dirA, or in dirA with an unfinished move to dirB.
	inA := topology.DataLocation{Directory: dirA, Token: "T"}
	movingToB := topology.DataLocation{Directory: dirA, Token: "T", Leftover: new(dirB)}
	for name, test := range map[string]struct {
		// The unkeyed fields of observed are, in order: the record of where the data is, the contents of the
		// volume, the contents of the place that the record points to, and the contents of the requested place.
		observed observation
		// In the request, an empty Directory means the volume, and LastToken is the token of the data that the
		// node had in its last deployment.
		request Request
		want    Action
		wantErr string
	}{
		"a new node": {
			observation{volume: empty, current: empty, requested: empty}, Request{Directory: dirA}, Move, "",
		},
		"from the volume": {
			observation{volume: unmarked, current: unmarked, requested: empty}, Request{Directory: dirA}, Move, "",
		},
		"to the volume": {
			observation{inA, empty, currentData, empty}, Request{}, Move, "",
		},
		"nothing changes": {
			observation{inA, empty, currentData, currentData}, Request{Directory: dirA}, Keep, "",
		},
		"an interrupted move": {
			observation{movingToB, empty, currentData, outdatedData}, Request{Directory: dirB}, Move, "",
		},
		"another mount point": {
			observation{inA, empty, empty, currentData}, Request{Directory: dirB}, Adopt, "",
		},
		"a lost volume": {
			observation{volume: empty, current: empty, requested: currentData},
			Request{Directory: dirA, LastToken: "T"}, Adopt, "",
		},

		"a lost volume, and a new disk": {
			// A device that differs from the volume's shows that a separate disk is mounted.
			observation{volume: empty, current: empty, requested: contents{empty: true, device: "2"}},
			Request{Directory: dirA, LastToken: "T", HadOwnDisk: true}, Move, "",
		},
		"a lost volume, and no disk": {
			observation{volume: empty, current: empty, requested: empty},
			Request{Directory: dirA, LastToken: "T", HadOwnDisk: true}, Keep, "not mounted",
		},
		"not mounted": {
			observation{inA, empty, empty, empty}, Request{Directory: dirA}, Keep, "not mounted",
		},
		"source not mounted": {
			observation{inA, empty, empty, empty}, Request{Directory: dirB}, Keep, "not mounted",
		},
		"an older disk is mounted": {
			observation{inA, empty, outdatedData, outdatedData}, Request{Directory: dirA}, Keep, "not mounted",
		},
		"the same data under two paths": {
			observation{inA, empty, currentData, currentData}, Request{Directory: dirB}, Keep, "Do not delete",
		},
		"unrelated files": {
			observation{movingToB, empty, currentData, unmarked}, Request{Directory: dirB}, Keep, "not empty",
		},
		"into itself": {
			observation{inA, empty, currentData, empty}, Request{Directory: dirA + "/x"}, Keep, "is inside",
		},
		"no parent": {
			observation{inA, empty, currentData, contents{noParent: true, empty: true}}, Request{Directory: dirB},
			Keep,
			"/b does not exist",
		},
		"a node that has run elsewhere": {
			observation{volume: empty, current: empty, requested: currentData}, Request{Directory: dirA}, Keep,
			"outdated",
		},
		"an old disk returns after the node was replaced": {
			observation{volume: empty, current: empty, requested: outdatedData},
			Request{Directory: dirA, LastToken: "T"}, Keep,
			"outdated",
		},
		"data in both places": {
			observation{volume: unmarked, current: unmarked, requested: currentData},
			Request{Directory: dirA, LastToken: "T"}, Keep,
			"Move that directory away",
		},
		"another stack's data": {
			observation{volume: empty, current: empty, requested: contents{owner: "OTHER", token: "T"}},
			Request{Directory: dirA, LastToken: "T"}, Keep, "not empty",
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
