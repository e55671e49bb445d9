// Package users tests RabbitMQ users on a real cluster. It checks that an application's password can change
// while messages flow, that a user can be removed, and that no secret is exposed.
package users
