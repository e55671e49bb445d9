package definitions

import (
	"slices"

	"warren/topology"
)

// WithDefaultUser returns the application with [topology.DefaultUsername] added, unless it already has that
// user. The user has no tags, and may use everything in the default virtual host.
func (a *Application) WithDefaultUser() *Application {
	user := NewItem(User, map[string]any{"name": topology.DefaultUsername})
	if _, exists := a.Find(user.ID); exists {
		return a
	}
	permission := NewItem(Permission, map[string]any{
		"user": user.Name, "configure": ".*", "write": ".*", "read": ".*",
	})
	extended := New(slices.Values(append(slices.Clone(a.Items), user, permission)))
	extended.secrets = a.secrets
	return extended
}
