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

// DeleteUser deletes a user, whose connections are closed; it may be gone already.
func (c *Client) DeleteUser(ctx context.Context, node, name string) error {
	if HasNoPath(name) {
		_, err := c.config.Tools.Run(ctx, Command{Tool: CTL, Node: node, Args: []string{"delete_user", name}})
		if err != nil && strings.Contains(err.Error(), "does not exist") {
			return nil
		}
		return err
	}
	_, err := c.API(ctx, node).DeleteUser(name)
	return err
}

// UserDefinitions are users with their permissions that the cluster gets once, in the format of RabbitMQ's
// definitions.
type UserDefinitions json.RawMessage

// HasUsers reports whether the cluster has got these users: each exists, with all its tags. A later change
// by hand, such as another password, leaves the tags in place.
func (c *Client) HasUsers(ctx context.Context, node string, given UserDefinitions) (bool, error) {
	var wanted struct {
		Users []User `json:"users"`
	}
	if err := json.Unmarshal(given, &wanted); err != nil {
		return false, fmt.Errorf("the definitions of users: %w", err)
	}
	users, err := c.Users(ctx, node)
	return err == nil && allGiven(wanted.Users, users), err
}

// ImportUsers gives the cluster users, in place of those of the same names.
func (c *Client) ImportUsers(ctx context.Context, node string, given UserDefinitions) error {
	return c.Do(ctx, node, c.config.Timeout, http.MethodPost, "definitions", json.RawMessage(given), nil)
}

// allGiven reports whether a cluster with some users has been given those who are wanted.
func allGiven(wanted, users []User) bool {
	return !slices.ContainsFunc(wanted, func(want User) bool {
		return !slices.ContainsFunc(users, func(user User) bool {
			return user.Name == want.Name && !slices.ContainsFunc(want.Tags, func(tag string) bool {
				return !slices.Contains(user.Tags, tag)
			})
		})
	})
}
