package render

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"

	"warren/definitions"
	"warren/topology"
)

const administratorTag = "administrator"

type bootDefinitions struct {
	Users       []userDefinition       `json:"users"`
	VHosts      []vhostDefinition      `json:"vhosts,omitempty"`
	Permissions []permissionDefinition `json:"permissions"`
}

type userDefinition struct {
	Name             string   `json:"name"`
	PasswordHash     string   `json:"password_hash"`
	HashingAlgorithm string   `json:"hashing_algorithm"`
	Tags             []string `json:"tags"`
}

type vhostDefinition struct {
	Name string `json:"name"`
}

type permissionDefinition struct {
	User      string `json:"user"`
	VHost     string `json:"vhost"`
	Configure string `json:"configure"`
	Write     string `json:"write"`
	Read      string `json:"read"`
}

// Definitions renders the definitions that every node imports when it starts: the agents' user, and the
// virtual host "/". A node with definitions to import creates neither guest nor any other default user. They
// follow from the Erlang cookie, without which there are none.
func Definitions(s topology.Secrets) (string, error) {
	return ownUsers(s).render(s)
}

// Administrator returns what renders the definitions with the administrator. A membership gives them to the
// running cluster, so that another one restarts no node.
func Administrator(c *topology.Cluster) func(topology.Secrets) (string, error) {
	return func(s topology.Secrets) (string, error) { return bootDefinitions{}.with(administrator(c, s)).render(s) }
}

// DefinitionsWithAdministrator renders Definitions with the administrator, for nodes without memberships.
func DefinitionsWithAdministrator(c *topology.Cluster, s topology.Secrets) (string, error) {
	return ownUsers(s).with(administrator(c, s)).render(s)
}

// ownUsers are the definitions with the user of Warren's own containers.
func ownUsers(s topology.Secrets) bootDefinitions {
	return bootDefinitions{
		Users: []userDefinition{
			newUser(topology.AgentUsername, s.AgentPassword()),
		},
		VHosts:      []vhostDefinition{{Name: topology.DefaultVirtualHost}},
		Permissions: []permissionDefinition{fullPermission(topology.AgentUsername)},
	}
}

func administrator(c *topology.Cluster, s topology.Secrets) userDefinition {
	user := newUser(c.Username, s.AdminPassword)
	user.Tags = append(user.Tags, s.GivenTag(c.Username))
	return user
}

// with adds a user with full permissions.
func (d bootDefinitions) with(user userDefinition) bootDefinitions {
	d.Users = append(d.Users, user)
	d.Permissions = append(d.Permissions, fullPermission(user.Name))
	return d
}

func (d bootDefinitions) render(s topology.Secrets) (string, error) {
	if s.ErlangCookie == "" {
		return "", errors.New("rendering the definitions: there is no Erlang cookie")
	}
	text, err := json.MarshalIndent(d, "", "  ")
	if err != nil {
		return "", fmt.Errorf("rendering the definitions: %w", err)
	}
	return string(text) + "\n", nil
}

func newUser(name, password string) userDefinition {
	return userDefinition{
		Name:             name,
		PasswordHash:     passwordHash(name, password),
		HashingAlgorithm: definitions.Hashings[0],
		Tags:             []string{administratorTag, topology.ManagedTag},
	}
}

func fullPermission(user string) permissionDefinition {
	return permissionDefinition{
		User: user, VHost: topology.DefaultVirtualHost, Configure: ".*", Write: ".*", Read: ".*",
	}
}

// passwordHash hashes a password as RabbitMQ does: base64(salt ‖ SHA-256(salt ‖ password)) with four bytes
// of salt. The salt is derived from user and password instead of random, because a file that changes with
// every rendering would replace the nodes with every deployment.
func passwordHash(username, password string) string {
	mac := hmac.New(sha256.New, []byte(password))
	mac.Write([]byte("warren password salt\x00" + username))
	return definitions.HashWith(mac.Sum(nil)[:definitions.SaltLength], password)
}
