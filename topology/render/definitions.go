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

// bootDefinitions is a definitions file in RabbitMQ's import format. It has only the fields that are needed
// to create the agent's user and the administrator.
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

// Definitions renders the definitions that every node imports at boot, which contain the agent's user and
// the virtual host "/". A node that imports definitions does not create the guest user or any other default
// user. Definitions returns an error if there is no Erlang cookie, from which the agent's password is
// derived.
func Definitions(s topology.Secrets) (string, error) {
	d := definitionsForUser(newUser(topology.AgentUsername, s.AgentPassword()))
	d.VHosts = []vhostDefinition{{Name: topology.DefaultVirtualHost}}
	return d.render(s)
}

// Administrator renders the definitions that create the administrator. They are not part of any node's
// files. A join job (the job that adds a node to the cluster) imports them into the running cluster, so
// changing the administrator does not restart any node.
func Administrator(c *topology.Cluster, s topology.Secrets) (string, error) {
	user := newUser(c.Username, s.AdminPassword)
	user.Tags = append(user.Tags, s.PasswordTag(c.Username))
	return definitionsForUser(user).render(s)
}

// render encodes the definitions as JSON. It fails if s has no Erlang cookie, because the agent's password
// and the administrator's password tag are derived from the cookie.
func (d bootDefinitions) render(s topology.Secrets) (string, error) {
	if s.ErlangCookie == "" {
		return "", errors.New("rendering the definitions: no Erlang cookie is set")
	}
	text, err := json.MarshalIndent(d, "", "  ")
	if err != nil {
		return "", fmt.Errorf("rendering the definitions: %w", err)
	}
	return string(text) + "\n", nil
}

// newUser returns a user with administrator rights, tagged as created by Warren.
func newUser(name, password string) userDefinition {
	return userDefinition{
		Name:             name,
		PasswordHash:     passwordHash(name, password),
		HashingAlgorithm: topology.PasswordHashing,
		Tags:             []string{administratorTag, topology.ManagedTag},
	}
}

// definitionsForUser returns definitions for one user with full permissions in the virtual host "/".
func definitionsForUser(user userDefinition) bootDefinitions {
	return bootDefinitions{Users: []userDefinition{user}, Permissions: []permissionDefinition{
		{User: user.Name, VHost: topology.DefaultVirtualHost, Configure: ".*", Write: ".*", Read: ".*"},
	}}
}

// passwordHash hashes a password for RabbitMQ. The salt is derived from the username and password instead
// of being random, because a file that changed with every rendering would replace the nodes on every
// deployment.
func passwordHash(username, password string) string {
	mac := hmac.New(sha256.New, []byte(password))
	mac.Write([]byte("warren password salt\x00" + username))
	return topology.HashPassword(mac.Sum(nil)[:topology.SaltLength], password)
}
