package transport

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
	"strconv"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"
)

// Endpoint is a parsed AMQP URI.
type Endpoint struct {
	raw string // contains the password, so it must never be printed
	uri amqp.URI
}

// ParseEndpoints parses AMQP URIs and reports every invalid URI. The errors never quote a URI that could
// not be parsed, because any part of it could be the password.
func ParseEndpoints(uris []string) ([]Endpoint, error) {
	if len(uris) == 0 {
		return nil, errors.New("no endpoint given: at least one amqp:// or amqps:// URI is required")
	}
	endpoints := make([]Endpoint, 0, len(uris))
	var problems []error
	for i, uri := range uris {
		if _, err := url.Parse(uri); err != nil {
			problems = append(problems, fmt.Errorf("endpoint %d of %d is not a URI: it should look like "+
				"amqp://user:password@host:port/vhost, with reserved characters percent-encoded", i+1, len(uris)))
			continue
		}
		parsed, err := amqp.ParseURI(uri)
		if err == nil {
			err = checkURI(parsed)
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("endpoint %d of %d: %w", i+1, len(uris), err))
			continue
		}
		endpoints = append(endpoints, Endpoint{raw: uri, uri: parsed})
	}
	return endpoints, errors.Join(problems...)
}

// checkURI rejects URIs that amqp091-go accepts but that can never reach a broker. Its errors do not quote
// the URI.
func checkURI(u amqp.URI) error {
	var problems []error
	if u.Port < 1 || u.Port > math.MaxUint16 {
		problems = append(problems, errors.New("the port must be between 1 and 65535"))
	}
	if strings.Contains(u.Vhost, "://") {
		problems = append(problems,
			errors.New("the string contains several URIs: pass each URI as a separate endpoint"))
	}
	for _, name := range u.AuthMechanism {
		if mechanism(name, u) == nil {
			problems = append(problems, errors.New("auth_mechanism must be plain, amqplain or external"))
		}
	}
	return errors.Join(problems...)
}

// WithCredentials returns a copy of the endpoint with a different username and password.
func (e Endpoint) WithCredentials(username, password string) Endpoint {
	e.uri.Username = username
	e.uri.Password = password
	return e
}

// address returns the endpoint's host and port.
func (e Endpoint) address() string { return net.JoinHostPort(e.uri.Host, strconv.Itoa(e.uri.Port)) }

// String returns the URI without credentials, such as "amqp://127.0.0.1:5672/".
func (e Endpoint) String() string {
	u := url.URL{
		Scheme: e.uri.Scheme,
		Host:   e.address(),
		Path:   "/",
	}
	if e.uri.Vhost != "/" {
		u.Path += e.uri.Vhost
	}
	return u.String()
}

// GoString keeps the password out of %#v too.
func (e Endpoint) GoString() string { return e.String() }

// authentication returns the SASL mechanisms that the URI specifies. The default is PLAIN. properties is
// the connection's table of client properties, which the mechanisms modify (see withFailureClose).
func (e Endpoint) authentication(properties amqp.Table) []amqp.Authentication {
	var mechanisms []amqp.Authentication
	for _, name := range e.uri.AuthMechanism {
		mechanisms = append(mechanisms, withFailureClose{mechanism(name, e.uri), properties})
	}
	if mechanisms == nil {
		mechanisms = append(mechanisms, withFailureClose{e.uri.PlainAuth(), properties})
	}
	return mechanisms
}

// mechanism returns the SASL mechanism with the given name, or nil if the name is unknown.
func mechanism(name string, u amqp.URI) amqp.Authentication {
	switch strings.ToUpper(name) {
	case "PLAIN":
		return u.PlainAuth()
	case "AMQPLAIN":
		return u.AMQPlainAuth()
	case "EXTERNAL":
		return &amqp.ExternalAuth{}
	default:
		return nil
	}
}

// withFailureClose is a SASL mechanism that, as a side effect, adds the authentication_failure_close
// capability to the client properties. With this capability, the broker responds to a wrong password with
// 403 ACCESS_REFUSED. Without it, the broker just closes the socket, and a wrong password looks like a node
// that failed during the handshake (amqp091-go reports ErrCredentials for both).
//
// The capability cannot simply be set before dialing, because amqp091-go overwrites the capabilities that
// it is given. It is therefore added during the handshake, in Response.
type withFailureClose struct {
	amqp.Authentication
	properties amqp.Table
}

// Response is called by amqp091-go after it has set the capabilities and before it sends them.
func (a withFailureClose) Response() string {
	if capabilities, ok := a.properties["capabilities"].(amqp.Table); ok {
		capabilities["authentication_failure_close"] = true
	}
	return a.Authentication.Response()
}
