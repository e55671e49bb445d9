// Package firstrun tests Warren as a new user has it: a release binary, no root, a current Docker engine
// without images, and a registry that serves the default image names. It also tests images in which an
// internal function of RabbitMQ is broken.
package firstrun
