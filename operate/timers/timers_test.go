package timers

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestProjectsWithTheSameStackShareNoFiles(t *testing.T) {
	first := Environment{Stack: "prod", Project: "/srv/shop/queue"}
	second := Environment{Stack: "prod", Project: "/srv/billing/queue"}
	for name := range Renewal().Units(first) {
		assert.NotContains(t, Renewal().Units(second), name)
	}
	assert.NotEqual(t, first.SecretsFile(), second.SecretsFile())
}

func TestUnitsQuoteWhatSystemdWouldExpand(t *testing.T) {
	// systemd expands % in ExecStart, RequiresMountsFor and Environment, but $ only in ExecStart. The
	// directory name contains both characters. The backup keeps 14 archives, and uses the default key.
	units := Backup("/mnt/100% $full", 14, "").Units(Environment{
		Stack: "prod", Program: "/usr/bin/warren", Project: "/home/ops/queue", User: "ops",
		Variables: map[string]string{"HOME": "/home/o p s"},
	})
	service := units["warren-prod-4cba48c4-backup.service"]
	assert.Contains(t, service, `ExecStart=/usr/bin/warren backup "/mnt/100%% $$full/" --keep 14 --yes `+
		"--alert-after 26h --stack prod\n")
	assert.Contains(t, service, `RequiresMountsFor="/mnt/100%% $full"`)
	assert.Contains(t, service, `Environment="HOME=/home/o p s"`)
	assert.Contains(t, units["warren-prod-4cba48c4-backup.timer"], "OnCalendar=*-*-* 03:00\nPersistent=true\n")
}
