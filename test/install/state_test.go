//go:build cluster

package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/labtest"
	"warren/topology"
)

// startTimes maps the ID of each of the stack's containers to the time at which it last started.
func (s *backupFixture) startTimes() map[string]string {
	times := map[string]string{}
	for _, docker := range s.c.Engines() {
		containers, err := docker.Containers(s.t.Context(),
			engine.Labeled(topology.StackLabel(s.stack), topology.LabelInputs))
		require.NoError(s.t, err)
		for _, c := range containers {
			details, err := docker.Inspect(s.t.Context(), c.ID)
			require.NoError(s.t, err)
			times[c.ID] = details.Name + " " + details.State.StartedAt
		}
	}
	return times
}

// repairStep runs a step that damages and repairs the state. No container may be touched, the outputs must be
// the same afterwards, and a deployment must have nothing to do.
func (s *backupFixture) repairStep(name string, do func()) {
	s.step(name, func() {
		containers, outputs := s.startTimes(), s.run("warren", "output", "--json")
		do()
		s.run("warren", "pulumi", "up", "--yes", "--skip-preview", "--expect-no-changes")
		assert.Equal(s.t, containers, s.startTimes())
		assert.JSONEq(s.t, outputs, s.run("warren", "output", "--json"))
	})
}

// loseWorkstation deletes the project, the state and the passphrase.
func (s *backupFixture) loseWorkstation() {
	require.NoError(s.t, os.RemoveAll(s.dir))
	require.NoError(s.t, os.Mkdir(s.dir, 0o700))
	require.NoError(s.t, os.RemoveAll(filepath.Join(s.home, ".warren")))
}

// deleteFromState removes the named resource from the state, together with everything that depends on it.
func (s *backupFixture) deleteFromState(name string) {
	for word := range strings.FieldsSeq(s.run("warren", "pulumi", "stack", "--show-urns")) {
		if strings.HasSuffix(word, "::"+name) {
			s.run("warren", "pulumi", "state", "delete", word, "--yes", "--force", "--target-dependents")
			return
		}
	}
	s.t.Fatalf("the state has no resource %s", name)
}

// requireDown deletes the stack, and checks that nothing is left of it.
func (s *backupFixture) requireDown() {
	s.run("warren", "down")
	assert.Empty(s.t, s.startTimes())
	for _, docker := range s.c.Engines() {
		volumes, err := docker.Volumes(s.t.Context(), engine.OfStack(s.stack))
		require.NoError(s.t, err)
		assert.Empty(s.t, volumes)
	}
}

//cluster:long
func TestADamagedOrLostStateIsRepaired(t *testing.T) {
	otherEngine := "DOCKER_HOST=" + labtest.Start(t, "sta", 1).Hosts[0].Engine
	s := newBackupFixture(t, 3)
	set := func(key, value string) { s.run("warren", "pulumi", "config", "set", "warren:"+key, value) }
	setPassword := func() {
		s.run("warren", "pulumi", "config", "set", "--secret", "--path", "warren:userPasswords.app", "changed")
	}
	restoreState := s.archiveCommand("restore", "old", "--state")
	l := newLedger(t)
	s.declare(1, "classic", classicArguments)
	s.fill(l, 0, "orders", 100)
	s.fill(l, 1, "classic", 100)
	set("protect", "true")
	s.run(s.archiveCommand("backup", "old", "--yes")...)
	s.run("warren", "up")

	s.repairStep("a refresh against another engine", func() {
		elsewhere := s.withEnv(otherEngine)
		elsewhere.run("warren", "pulumi", "refresh", "--yes", "--skip-preview")
		s.mustFail("`warren up --stack "+s.stack+"`", "warren", "pulumi", "up", "--yes", "--skip-preview")
		s.mustFail("is protected", "warren", "down")
		s.mustFail("warren:protect", "warren", "pulumi", "destroy", "--yes", "--skip-preview")
		s.run("warren", "pulumi", "destroy", "--yes", "--skip-preview", "--exclude-protected")
		elsewhere.mustFail("--lost", "warren", "down")
		elsewhere.mustFail("is protected", "warren", "down", "--lost")
		s.run("warren", "up")
	})

	s.repairStep("only a backup and its key are left", func() {
		s.loseWorkstation()
		s.mustFail("add --state", s.archiveCommand("restore", "old")...)
		s.withEnv(otherEngine).mustFail("was not found", restoreState...)
		s.run(restoreState...)
	})

	s.step("the adopted containers can be changed", func() {
		set("nodes", "5")
		setPassword()
		s.run("warren", "up", "--yes", "--", "--replace", "**Container::rabbit1")
		s.connect()
		s.declare(4, "classic-on-new-node", classicArguments)
		s.fill(l, 4, "classic-on-new-node", 100)
	})

	s.repairStep("an old backup, with the current project and passphrase", func() {
		s.run("warren", "pulumi", "stack", "rm", "--force", "--yes", "--preserve-config")
		s.run(restoreState...)
	})

	s.repairStep("an old backup and nothing else", func() {
		s.loseWorkstation()
		s.mustFail("do not run `warren up` yet", restoreState...)
		s.mustFail("classic-on-new-node", "warren", "up", "--yes")
		s.mustFail("is protected", "warren", "down")
		set("nodes", "5")
		s.mustFail("user app would get a password back", restoreState...)
		setPassword()
		s.run(restoreState...)
	})

	s.step("no message is lost, and an unprotected stack can be deleted despite a damaged state", func() {
		assert.Zero(s.t, s.drainAndCheck(l, nil, "orders", "classic", "classic-on-new-node").Lost.Count)
		s.withEnv(otherEngine).run("warren", "pulumi", "refresh", "--yes", "--skip-preview")
		set("protect", "false")
		s.requireDown()
	})

	s.step("a backup of another cluster with the same name is refused", func() {
		s.run("docker", "volume", "create", "--label", topology.StackLabel(s.stack), "--label",
			topology.LabelOwner+"=another", "warren-"+s.stack+"-rabbit1-data")
		s.mustFail("belongs to another cluster", restoreState...)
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
	s.run(s.archiveCommand("backup", "old", "--yes")...)
	l := newLedger(t)
	s.declare(1, "classic", classicArguments)
	s.fill(l, 0, "orders", 100)
	s.fill(l, 1, "classic", 100)

	s.repairStep("a volume is deleted from the state", func() {
		s.deleteFromState("rabbit2-data")
		s.run("warren", "up")
	})
	s.repairStep("the CA is never generated again", func() {
		s.mustFail("cannot be replaced", "warren", "up", "--", "--replace", "**::ca")
		s.deleteFromState("ca")
		s.mustFail("`warren restore ARCHIVE --state`", "warren", "up")
		s.run(restoreState...)
	})
	s.repairStep("only a backup and its key are left", func() {
		s.loseWorkstation()
		s.run(restoreState...)
	})
	assert.Zero(t, s.drainAndCheck(l, nil, "orders", "classic").Lost.Count)
	s.requireDown()
}

// Warren reads the selection from a file of Pulumi's, so this test uses the real Pulumi. It deploys nothing.
//
//cluster:long
func TestCommandsUseTheSelectedStack(t *testing.T) {
	u := newUser(t)
	for _, stack := range []string{"dev", "one", "two"} {
		u.run("warren", "init", stack)
	}
	u.run("warren", "pulumi", "stack", "select", "one")
	u.mustFail(`stack "one"`, "warren", "status")
	u.mustFail("`warren down --stack one`", "warren", "down")
	u.run("warren", "down", "--stack", "two")
	u.mustFail(`stack "one"`, "warren", "status")
	assert.Regexp(t, `(?s)dev .*one\*`, u.run("warren", "pulumi", "stack", "ls"))
}
