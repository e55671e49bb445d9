package render

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"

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
	d := withUser(newUser(topology.AgentUsername, s.AgentPassword()))
	d.VHosts = []vhostDefinition{{Name: topology.DefaultVirtualHost}}
	return d.render(s)
}

// Administrator renders the definitions with the administrator. A join job gives them to the
// running cluster, so that another one restarts no node.
func Administrator(c *topology.Cluster, s topology.Secrets) (string, error) {
	user := newUser(c.Username, s.AdminPassword)
	user.Tags = append(user.Tags, s.GivenTag(c.Username))
	return withUser(user).render(s)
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
		HashingAlgorithm: topology.PasswordHashing,
		Tags:             []string{administratorTag, topology.ManagedTag},
	}
}

// withUser returns definitions of one user, who may do everything in the virtual host "/".
func withUser(user userDefinition) bootDefinitions {
	return bootDefinitions{Users: []userDefinition{user}, Permissions: []permissionDefinition{
		{User: user.Name, VHost: topology.DefaultVirtualHost, Configure: ".*", Write: ".*", Read: ".*"},
	}}
}

// passwordHash hashes a password. The salt is derived from user and password instead of random, because a
// file that changes with every rendering would replace the nodes with every deployment.
func passwordHash(username, password string) string {
	mac := hmac.New(sha256.New, []byte(password))
	mac.Write([]byte("warren password salt\x00" + username))
	return topology.HashPassword(mac.Sum(nil)[:topology.SaltLength], password)
}
