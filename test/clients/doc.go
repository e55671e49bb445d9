// Package clients has the tests of the client library on a real cluster. They need Docker, which the
// library's own module must not require.
package clients
