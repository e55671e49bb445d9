package cluster

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// statisticsCSV is the CSV output of HAProxy 3.2's statistics page, with most columns removed. A status
// such as "UP 1/2" means that the server's checks have begun to disagree with its state. "rabbit1-minority"
// is a backup entry for rabbit1, which HAProxy uses while no node is part of a majority.
const statisticsCSV = `# pxname,svname,scur,stot,status,check_status,type,mode,last_chk,last_agt,
statistics,FRONTEND,1,7,OPEN,,0,http,,,
amqp,FRONTEND,4,9,OPEN,,0,tcp,,,
amqp,rabbit1,3,5,UP,L7OK,2,tcp,"Layer7 check passed: ""ok""",,
amqp,rabbit2,0,4,DOWN 1/2,L4CON,2,tcp,Connection refused,,
amqp,rabbit3,0,1,DOWN (agent),L7OK,2,tcp,,via agent : down (no majority),
amqp,rabbit1-minority,0,0,no check,,2,tcp,,,
amqp,BACKEND,3,9,UP,,1,tcp,,,
takeover_serving,rabbit1,0,0,DOWN,L7RSP,2,tcp,,,
management,rabbit1,0,2,UP 1/2,* L7OK,2,http,,,
`

func TestServersAreReadFromStatistics(t *testing.T) {
	servers, err := parseServers(strings.NewReader(statisticsCSV))
	require.NoError(t, err)
	// The fields are the proxy, mode, server name, status, health check result, agent response, open sessions
	// and total sessions. The FRONTEND and BACKEND rows are not servers, and a takeover backend routes no
	// clients.
	assert.Equal(t, []Server{
		{"amqp", "tcp", "rabbit1", "UP", "L7OK", "", 3, 5},
		{"amqp", "tcp", "rabbit2", "DOWN 1/2", "L4CON", "", 0, 4},
		{"amqp", "tcp", "rabbit3", "DOWN (agent)", "L7OK", "via agent : down (no majority)", 0, 1},
		{"amqp", "tcp", "rabbit1-minority", "no check", "", "", 0, 0},
		{"management", "http", "rabbit1", "UP 1/2", "* L7OK", "", 0, 2},
	}, servers)
	assert.True(t, servers[0].Up())
	assert.False(t, servers[1].Up())
	assert.False(t, servers[2].Up())
	assert.Equal(t, "L4CON", servers[1].StatusReason())
	assert.Equal(t, "via agent : down (no majority)", servers[2].StatusReason())
	assert.True(t, servers[4].Up(), "a server whose checks begin to fail still gets connections")
}

func TestStatisticsWithoutAColumnAreRefused(t *testing.T) {
	_, err := parseServers(strings.NewReader("# pxname,svname,type\n"))
	assert.ErrorContains(t, err, `no column "mode"`)
}

func TestStatisticsThatAreNotCSVAreRefused(t *testing.T) {
	_, err := parseServers(strings.NewReader("<html>401 Unauthorized</html>"))
	assert.Error(t, err)
	_, err = parseServers(strings.NewReader(strings.Replace(statisticsCSV, "rabbit1,3,", "rabbit1,three,", 1)))
	assert.ErrorContains(t, err, "sessions of amqp/rabbit1")
}
