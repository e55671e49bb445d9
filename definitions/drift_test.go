package definitions_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/definitions"
)

func TestOverrides(t *testing.T) {
	const (
		all    = "configure: .*, write: .*, read: .*"
		policy = "{name: p, pattern: ^orders$, priority: 1, definition: {max-length: 5}}"
	)
	// file returns the managed definitions, with further entries in three sections.
	file := func(users, permissions, policies string) *definitions.Application {
		return parse(t, "vhosts: [{name: v}]\nqueues: [{name: orders, type: quorum}, {name: own}]\n"+
			"users: [{name: app}, {name: ops, tags: [administrator]}, "+users+"]\n"+
			"permissions: [{user: app, "+all+"}, "+permissions+"]\npolicies: ["+policy+", "+policies+"]")
	}
	desired := file("", "", "")
	for name, test := range map[string]struct {
		actual *definitions.Application
		want   string
	}{
		"nothing":                  {desired, ""},
		"an administrator":         {file("{name: x, tags: [administrator]}", "", ""), "user x"},
		"the stack's own":          {file("{name: root, tags: [administrator]}", "", ""), ""},
		"another user":             {file("{name: x, tags: [monitoring]}", "{user: x, "+all+"}", ""), ""},
		"another virtual host":     {file("", "{user: app, vhost: v, "+all+"}", ""), "permission app in vhost v"},
		"a higher priority":        {file("", "", rival("o", 2, "expires")), "policy rival in vhost /"},
		"the same priority":        {file("", "", rival("o", 1, "expires")), "policy rival in vhost /"},
		"a lower priority":         {file("", "", rival("o", 0, "expires")), ""},
		"an application's queue":   {file("", "", rival("own", 2, "expires")), ""},
		"a key for another type":   {file("", "", rival("o", 2, "max-priority")), ""},
		"a user that left as well": {file("{name: left, tags: [administrator]}", "", ""), ""},
	} {
		owned := definitions.Owned{{Kind: definitions.User, Name: "left"}: ""}
		found := ""
		for _, override := range definitions.Overrides(desired, test.actual, owned, []string{"root"}) {
			found += override.String()
		}
		assert.Equal(t, test.want, found, name)
	}
}

// rival returns a policy for the queues whose names begin with prefix.
func rival(prefix string, priority int, key string) string {
	return fmt.Sprintf("{name: rival, pattern: ^%s, priority: %d, definition: {%s: 5}}", prefix, priority, key)
}
