// Package users tests RabbitMQ users on a real cluster. It checks that access that is taken away ends and
// does not come back, that all secrets can be replaced, and that no secret is exposed.
package users
