//go:build cluster

package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/labtest"
	"warren/test/usertest"
	"warren/topology"
)

// startTimes maps the ID of each of the stack's containers to the time at which it last started.
func (s *backupFixture) startTimes() map[string]string {
	times := map[string]string{}
	for _, docker := range s.c.Engines() {
		containers, err := docker.Containers(s.T.Context(),
			engine.Labeled(topology.StackLabel(s.Stack), topology.LabelInputs))
		require.NoError(s.T, err)
		for _, c := range containers {
			details, err := docker.Inspect(s.T.Context(), c.ID)
			require.NoError(s.T, err)
			times[c.ID] = details.Name + " " + details.State.StartedAt
		}
	}
	return times
}

// repairStep runs a step that damages and repairs the state. No container may be touched, the outputs must be
// the same afterwards, and a deployment must have nothing to do.
func (s *backupFixture) repairStep(name string, do func()) {
	s.step(name, func() {
		containers, outputs := s.startTimes(), s.Run("warren", "output", "--json")
		do()
		s.Run("warren", "pulumi", "up", "--yes", "--skip-preview", "--expect-no-changes")
		assert.Equal(s.T, containers, s.startTimes())
		assert.JSONEq(s.T, outputs, s.Run("warren", "output", "--json"))
	})
}

// loseWorkstation deletes the project, the state and the passphrase.
func (s *backupFixture) loseWorkstation() {
	require.NoError(s.T, os.RemoveAll(s.Dir))
	require.NoError(s.T, os.Mkdir(s.Dir, 0o700))
	require.NoError(s.T, os.RemoveAll(filepath.Join(s.Home, ".warren")))
}

// deleteFromState removes the named resource from the state, together with everything that depends on it.
func (s *backupFixture) deleteFromState(name string) {
	for word := range strings.FieldsSeq(s.Run("warren", "pulumi", "stack", "--show-urns")) {
		if strings.HasSuffix(word, "::"+name) {
			s.Run("warren", "pulumi", "state", "delete", word, "--yes", "--force", "--target-dependents")
			return
		}
	}
	s.T.Fatalf("the state has no resource %s", name)
}

// requireDown deletes the stack, and checks that nothing is left of it.
func (s *backupFixture) requireDown() {
	s.Run("warren", "down")
	assert.Empty(s.T, s.startTimes())
	for _, docker := range s.c.Engines() {
		volumes, err := docker.Volumes(s.T.Context(), engine.OfStack(s.Stack))
		require.NoError(s.T, err)
		assert.Empty(s.T, volumes)
	}
}

//cluster:long
func TestADamagedOrLostStateIsRepaired(t *testing.T) {
	otherEngine := "DOCKER_HOST=" + labtest.Start(t, "sta", 1).Hosts[0].Engine
	s := newBackupFixture(t, 3)
	set := func(key, value string) { s.Run("warren", "pulumi", "config", "set", "warren:"+key, value) }
	setPassword := func() {
		s.Run("warren", "pulumi", "config", "set", "--secret", "--path", "warren:userPasswords.app", "changed")
	}
	restoreState := s.archiveCommand("restore", "old", "--state")
	l := newLedger(t)
	s.declare(1, "classic", classicArguments)
	s.fill(l, 0, "orders", 100)
	s.fill(l, 1, "classic", 100)
	set("protect", "true")
	s.Run(s.archiveCommand("backup", "old", "--yes")...)
	s.Run("warren", "up")

	s.repairStep("a refresh against another engine", func() {
		elsewhere := s.WithEnv(otherEngine)
		elsewhere.Run("warren", "pulumi", "refresh", "--yes", "--skip-preview")
		s.MustFail("`warren up --stack "+s.Stack+"`", "warren", "pulumi", "up", "--yes", "--skip-preview")
		s.MustFail("is protected", "warren", "down")
		s.MustFail("warren:protect", "warren", "pulumi", "destroy", "--yes", "--skip-preview")
		s.Run("warren", "pulumi", "destroy", "--yes", "--skip-preview", "--exclude-protected")
		elsewhere.MustFail("--lost", "warren", "down")
		elsewhere.MustFail("is protected", "warren", "down", "--lost")
		s.Run("warren", "up")
	})

	s.repairStep("only a backup and its key are left", func() {
		s.loseWorkstation()
		s.MustFail("add --state", s.archiveCommand("restore", "old")...)
		s.WithEnv(otherEngine).MustFail("was not found", restoreState...)
		s.Run(restoreState...)
	})

	s.step("the adopted containers can be changed", func() {
		set("nodes", "5")
		setPassword()
		s.Run("warren", "up", "--yes", "--", "--replace", "**Container::rabbit1")
		s.connect()
		s.declare(4, "classic-on-new-node", classicArguments)
		s.fill(l, 4, "classic-on-new-node", 100)
	})

	s.repairStep("an old backup, with the current project and passphrase", func() {
		s.Run("warren", "pulumi", "stack", "rm", "--force", "--yes", "--preserve-config")
		s.Run(restoreState...)
	})

	s.repairStep("an old backup and nothing else", func() {
		s.loseWorkstation()
		s.MustFail("do not run `warren up` yet", restoreState...)
		s.MustFail("classic-on-new-node", "warren", "up", "--yes")
		s.MustFail("is protected", "warren", "down")
		set("nodes", "5")
		s.MustFail("user app would get a password back", restoreState...)
		setPassword()
		s.Run(restoreState...)
	})

	s.step("no message is lost, and an unprotected stack can be deleted despite a damaged state", func() {
		assert.Zero(s.T, s.drainAndCheck(l, nil, "orders", "classic", "classic-on-new-node").Lost.Count)
		s.WithEnv(otherEngine).Run("warren", "pulumi", "refresh", "--yes", "--skip-preview")
		set("protect", "false")
		s.requireDown()
	})

	s.step("a backup of another cluster with the same name is refused", func() {
		s.Run("docker", "volume", "create", "--label", topology.StackLabel(s.Stack), "--label",
			topology.LabelOwner+"=another", "warren-"+s.Stack+"-rabbit1-data")
		s.MustFail("belongs to another cluster", restoreState...)
	})
}

//cluster:long
func TestTheStateOfAStackOnHostsIsRepaired(t *testing.T) {
	var flags []string
	for _, h := range labtest.Start(t, "sth", 3).Hosts {
		flags = append(flags, "--host", h.Engine+"="+h.Address.String())
	}
	s := newBackupFixture(t, 3, flags...) // Passing --host also enables TLS.
	restoreState := s.archiveCommand("restore", "old", "--state")
	s.Run(s.archiveCommand("backup", "old", "--yes")...)
	l := newLedger(t)
	s.declare(1, "classic", classicArguments)
	s.fill(l, 0, "orders", 100)
	s.fill(l, 1, "classic", 100)

	s.repairStep("a volume is deleted from the state", func() {
		s.deleteFromState("rabbit2-data")
		s.Run("warren", "up")
	})
	s.repairStep("the CA is never generated again", func() {
		s.MustFail("cannot be replaced", "warren", "up", "--", "--replace", "**::ca")
		s.deleteFromState("ca")
		s.MustFail("`warren restore ARCHIVE --state`", "warren", "up")
		s.Run(restoreState...)
	})
	s.repairStep("only a backup and its key are left", func() {
		s.loseWorkstation()
		s.Run(restoreState...)
	})
	assert.Zero(t, s.drainAndCheck(l, nil, "orders", "classic").Lost.Count)
	s.requireDown()
}

// Warren reads the selection from a file of Pulumi's, so this test uses the real Pulumi. It deploys nothing.
//
//cluster:long
func TestCommandsUseTheSelectedStack(t *testing.T) {
	u := usertest.New(t)
	for _, stack := range []string{"dev", "one", "two"} {
		u.Run("warren", "init", stack)
	}
	u.Run("warren", "pulumi", "stack", "select", "one")
	u.MustFail(`stack "one"`, "warren", "status")
	u.MustFail("`warren down --stack one`", "warren", "down")
	u.Run("warren", "down", "--stack", "two")
	u.MustFail(`stack "one"`, "warren", "status")
	assert.Regexp(t, `(?s)dev .*one\*`, u.Run("warren", "pulumi", "stack", "ls"))
}
