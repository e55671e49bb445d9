package component

import (
	"fmt"
	"os"

	"warren/definitions"
	"warren/definitions/live"
	"warren/topology"
)

// passwordSettings returns the stack's passwords other than those of the application's users.
func (d *deployment) passwordSettings() []definitions.PasswordSetting {
	admin := definitions.PasswordSetting{
		Key: "warren:adminPassword", Password: d.Secrets.AdminPassword, User: d.Topology.Username,
	}
	stats := definitions.PasswordSetting{Key: "warren:statsPassword", Password: d.Secrets.StatsPassword}
	if last := d.Live.Last; last.Formed {
		// A configured password has replaced the generated one, unless that is only being generated now.
		if !replacesSecrets() {
			admin.Earlier = []string{d.generated.AdminPassword}
			stats.Earlier = []string{d.generated.StatsPassword}
		}
		admin.Earlier = append(admin.Earlier, last.Passwords.AdminPassword)
		stats.Earlier = append(stats.Earlier, last.Passwords.StatsPassword)
	}
	return []definitions.PasswordSetting{admin, stats}
}

// checkPasswordsUnchanged returns an error if the deployment changes one of the passwordSettings. It is for a
// cluster whose record of replaced passwords cannot be read, because these passwords take effect before the
// deployment's last step could refuse them.
func (d *deployment) checkPasswordsUnchanged() error {
	if replacesSecrets() || os.Getenv(topology.LostVariable) == "1" {
		return nil
	}
	for _, setting := range d.passwordSettings() {
		if n := len(setting.Earlier); n > 0 && setting.Earlier[n-1] != setting.Password {
			return fmt.Errorf("%s differs from the last deployment, and no node can tell whether that password "+
				"has been replaced before. If your files are out of date, get the current ones. Otherwise, change "+
				"the password in a second deployment, once the cluster is running", setting.Key)
		}
	}
	return nil
}

// describeAccess returns the lines that a plan for access adds to the description of the changes.
func describeAccess(access live.AccessPlan) []string {
	lines := describeChanges(access.Revocations)
	for _, id := range access.Adopted {
		lines = append(lines, "~ "+id.String()+"\n    it is removed if it leaves the definitions")
	}
	for _, connections := range access.Record.Disconnect {
		lines = append(lines, "- "+connections.String())
	}
	for _, connections := range access.ClosedByRabbitMQ {
		lines = append(lines, "- "+connections.String()+
			"\n    since 4.3.9 and 4.4.2, RabbitMQ closes them at any change of a permission")
	}
	return lines
}
