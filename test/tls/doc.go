// Package tls tests stacks that require TLS. It checks which connections they accept and reject, and that
// certificates can be renewed while messages flow.
package tls
