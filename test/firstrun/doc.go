// Package firstrun tests Warren in the environment of a new user, who has a release binary, no root access,
// a current Docker engine without any images, and a registry that serves the default images. It also tests
// how Warren copes with images in which one of the internal RabbitMQ functions that it relies on has been
// broken on purpose.
package firstrun
