// Package firstrun tests Warren in the environment of a new user, who has a release binary, no root access,
// a current Docker engine without any images, and a registry that serves the default images. It also tests
// images in which an internal function of RabbitMQ is broken.
package firstrun
