package rabbitmq

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// User is a user of the cluster.
type User struct {
	Name string   `json:"name"`
	Tags []string `json:"tags"`
}

// Users lists the users.
func (c *Client) Users(ctx context.Context, node string) ([]User, error) {
	var users []User
	err := c.Get(ctx, node, "users?columns=name,tags", &users)
	return users, err
}

// DeleteUser deletes a user, which closes the user's connections. It is not an error if the user does not
// exist.
func (c *Client) DeleteUser(ctx context.Context, node, name string) error {
	// A name such as ".." cannot be part of a URL of the management API, so rabbitmqctl has to be used.
	if IsUnaddressable(name) {
		_, err := c.config.Tools.Run(ctx, Command{Tool: CTL, Node: node, Args: []string{"delete_user", name}})
		if err != nil && strings.Contains(err.Error(), "does not exist") {
			return nil
		}
		return err
	}
	_, err := c.API(ctx, node).DeleteUser(name)
	return err
}

// UserDefinitions contains users and their permissions in RabbitMQ's definitions format. To avoid
// overwriting later manual changes, callers check [Client.HasUsers] before they import the users.
type UserDefinitions json.RawMessage

// HasUsers reports whether the users in definitions have already been imported, which means that each user
// exists and has all the tags that definitions gives it. Nothing else is compared, so the result stays true
// after a manual change such as a new password.
func (c *Client) HasUsers(ctx context.Context, node string, definitions UserDefinitions) (bool, error) {
	var wanted struct {
		Users []User `json:"users"`
	}
	if err := json.Unmarshal(definitions, &wanted); err != nil {
		return false, fmt.Errorf("parsing the user definitions: %w", err)
	}
	users, err := c.Users(ctx, node)
	if err != nil {
		return false, err
	}
	return containsAllUsers(wanted.Users, users), nil
}

// ImportUsers imports users into the cluster, and replaces existing users with the same names.
func (c *Client) ImportUsers(ctx context.Context, node string, definitions UserDefinitions) error {
	return c.Do(ctx, node, c.config.Timeout, http.MethodPost, "definitions", json.RawMessage(definitions), nil)
}

// containsAllUsers reports whether every wanted user is in users and has all the wanted tags.
func containsAllUsers(wanted, users []User) bool {
	tags := make(map[string][]string, len(users))
	for _, user := range users {
		tags[user.Name] = user.Tags
	}
	for _, want := range wanted {
		userTags, exists := tags[want.Name]
		if !exists {
			return false
		}
		for _, tag := range want.Tags {
			if !slices.Contains(userTags, tag) {
				return false
			}
		}
	}
	return true
}
