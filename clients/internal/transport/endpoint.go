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

// Endpoint is one place to connect to.
type Endpoint struct {
	raw string // holds the password: never print it
	uri amqp.URI
}

// ParseEndpoints parses AMQP URIs and reports every bad one. Its errors quote no part of a URI that could not
// be parsed, because any part of it may be the password.
func ParseEndpoints(uris []string) ([]Endpoint, error) {
	if len(uris) == 0 {
		return nil, errors.New("no endpoint given: at least one amqp:// or amqps:// URI is needed")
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
		if err != nil {
			problems = append(problems, fmt.Errorf("endpoint %d of %d: %w", i+1, len(uris), err))
			continue
		}
		if err := checkURI(parsed); err != nil {
			problems = append(problems, fmt.Errorf("endpoint %d of %d: %w", i+1, len(uris), err))
			continue
		}
		endpoints = append(endpoints, Endpoint{raw: uri, uri: parsed})
	}
	return endpoints, errors.Join(problems...)
}

// checkURI finds what the library takes and no broker can be reached with. Its errors quote nothing either.
func checkURI(u amqp.URI) error {
	var problems []error
	if u.Port < 1 || u.Port > math.MaxUint16 {
		problems = append(problems, errors.New("the port is not in 1 to 65535"))
	}
	if strings.Contains(u.Vhost, "://") {
		problems = append(problems, errors.New("several URIs in one: give each by itself"))
	}
	for _, name := range u.AuthMechanism {
		if mechanism(name, u) == nil {
			problems = append(problems, errors.New("auth_mechanism is not plain, amqplain or external"))
		}
	}
	return errors.Join(problems...)
}

// WithCredentials returns the endpoint with another user and password than those of its URI.
func (e Endpoint) WithCredentials(username, password string) Endpoint {
	e.uri.Username, e.uri.Password = username, password
	return e
}

// address is where the endpoint listens.
func (e Endpoint) address() string { return net.JoinHostPort(e.uri.Host, strconv.Itoa(e.uri.Port)) }

// String is the endpoint without its credentials, such as "amqp://127.0.0.1:5672/".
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

// authentication returns the ways to authenticate that the URI asks for, by default PLAIN.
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

// mechanism is the named way to authenticate; nil if there is none of that name.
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

// withFailureClose adds the capability authentication_failure_close to the properties that go to the broker
// with the response. With it, the broker answers a wrong password with 403 ACCESS_REFUSED. Without it, the
// broker just closes the socket, and a wrong password looks like a node that died during the handshake
// (amqp091-go reports ErrCredentials for both). The capability is added this late because the library
// overwrites the ones it is given.
type withFailureClose struct {
	amqp.Authentication
	properties amqp.Table
}

// Response is called by the library after it has set the capabilities and before it sends them.
func (a withFailureClose) Response() string {
	if capabilities, ok := a.properties["capabilities"].(amqp.Table); ok {
		capabilities["authentication_failure_close"] = true
	}
	return a.Authentication.Response()
}
