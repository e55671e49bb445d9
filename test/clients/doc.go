// Package clients tests the client library against a real cluster. The tests are kept here because they
// need the Docker client, which the library's own module must not depend on.
package clients
