package component

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/stackconfig"
)

// ClusterArgs are the arguments of NewCluster. The zero value describes a protected cluster of three nodes
// from the official images, whose load balancer has RabbitMQ's conventional ports on 127.0.0.1. Whatever is
// secret in them is stored encrypted.
type ClusterArgs struct {
	// Name is in the names and labels of everything on the Docker engine, so it must be unique there, and can't
	// be changed later. The default is "<project>-<stack>-<component>".
	Name string
	// Settings are those of docs/configuration.md. Paths in them begin at the project's folder. A second
	// cluster on the same machine needs other Ports.
	Settings topology.Config
	// Definitions are the application's users, queues and policies in YAML or JSON, in addition to those in the
	// files of Settings.Application.
	Definitions string

	// Secrets that are empty are generated, and kept in the stack's state.
	Secrets topology.Secrets
	// UserPasswords are those of the application's users, by name. The others are generated.
	UserPasswords map[string]string
	// Certificate is one of your own, for Settings.TLS. The default is an authority in the stack's state.
	Certificate certificate.Own
	// AlertReceivers are who is told of alerts, for Settings.Monitoring: receivers and a route as Alertmanager
	// takes them.
	AlertReceivers string

	// Engine is the address of the Docker engine, if the component gets a Docker provider of another one than
	// docker:host or DOCKER_HOST names. NewCluster asks it what is there, and fails if Pulumi works on another.
	Engine string
	// PlainNames names the resources in the component "rabbit1" instead of "<component>-rabbit1". A program
	// with one cluster can do that; with two, the names would clash.
	PlainNames bool
	// Development takes the defaults of a clone of Warren: images that it makes, and the tutorial's ports.
	Development bool

	// misread is what ParseArgs has found wrong.
	misread topology.Problems
}

// ParseArgs returns the arguments that settings stand for, as Pulumi stores them: keys without a namespace,
// values as text, structured ones as JSON. encrypted reports whether a setting is stored as a secret.
// NewCluster reports the mistakes in them, together with all others.
func ParseArgs(settings map[string]string, encrypted func(key string) bool) *ClusterArgs {
	a := &ClusterArgs{}
	a.Settings, a.misread = stackconfig.Decode(settings)
	secret := func(key, remedy string) string {
		value, set := settings[key]
		if set && !encrypted(key) {
			a.misread.Add(key, "is stored in plain text",
				cmp.Or(remedy, "set it with `warren pulumi config set --secret "+stackconfig.Namespace+key+"`"))
		}
		if set && value == "" {
			a.misread.Add(key, "is empty", "set it, or leave the key out")
		}
		return value
	}
	a.Secrets = topology.Secrets{
		AdminPassword: secret("adminPassword", ""), StatsPassword: secret("statsPassword", ""),
		ErlangCookie: secret("erlangCookie", ""),
	}
	a.Certificate = certificate.Own{
		Certificate: settings[certificate.CertificateKey], Authority: settings[certificate.AuthorityKey],
		Key: secret(certificate.KeyKey, "have another certificate issued, and set its key with `warren pulumi "+
			"config set --secret warren:tlsKey <key.pem`"),
	}
	a.AlertReceivers = secret(stackconfig.ReceiversKey,
		"set it with `warren pulumi config set --secret warren:"+stackconfig.ReceiversKey+" <receivers.yaml`")
	const remedy = "set each with `warren pulumi config set --secret --path 'warren:userPasswords[\"NAME\"]'`"
	if json.Unmarshal([]byte(cmp.Or(secret(userPasswords, remedy), "{}")), &a.UserPasswords) != nil {
		a.misread.Add(userPasswords, "is no map of users to passwords", remedy)
	}
	return a
}

// resolve returns the cluster that the arguments describe at a time. The error lists every mistake at once.
func (a *ClusterArgs) resolve(now time.Time) (*topology.Cluster, error) {
	settings := a.Settings
	if !a.Development {
		settings = stackconfig.ForProduction(settings)
	}
	cluster, err := stackconfig.New(a.Name, settings, a.misread...) // nil if there are mistakes
	var problems topology.Problems
	if cluster != nil {
		problems = a.conflicts(cluster, now)
	}
	if a.Certificate.Given() {
		var names []string
		if cluster != nil {
			names = cluster.ServerNames()
		}
		problems = append(problems, a.Certificate.Check(names, now)...)
	}
	if a.AlertReceivers != "" {
		err = joinMistakes(err, stackconfig.ValidateReceivers(a.AlertReceivers))
	}
	generated := topology.Secrets{AdminPassword: "-", StatsPassword: "-", ErlangCookie: "-"}
	return cluster, joinMistakes(err, problems.Err(), stackconfig.ValidateSecrets(or(a.Secrets, generated)))
}

// conflicts returns what does not fit a cluster of the other arguments, or of the time.
func (a *ClusterArgs) conflicts(cluster *topology.Cluster, now time.Time) (problems topology.Problems) {
	if a.AlertReceivers != "" && !cluster.HasPrometheus() {
		problems.Add(stackconfig.ReceiversKey, "is set, but the stack has no Alertmanager",
			"set warren:monitoring to true, or remove it")
	}
	if a.Certificate.Given() && !cluster.HasTLS() {
		problems.Add(certificate.CertificateKey, "is set, but warren:tls is off",
			"set warren:tls to optional or required, or remove the certificate")
	}
	if size := len(a.Certificate.Authority); cluster.NeedsTLSBetweenHosts() && size > certificate.HAProxyLimit {
		problems.Add(certificate.AuthorityKey,
			fmt.Sprintf("has %d bytes, and HAProxy takes %d", size, certificate.HAProxyLimit),
			"give the certificate of the authority that signed yours, and no others")
	}
	authorities, _ := certificate.Parse(cluster.TLSClientAuthority) // which was read before
	for _, authority := range authorities {
		if now.After(authority.NotAfter) {
			problems.Add("tlsClientCaCertificate", fmt.Sprintf("has the certificate of %q, which expired on %s",
				authority.Subject.CommonName, authority.NotAfter.UTC().Format(time.DateOnly)),
				"remove that certificate, or replace it by one that is valid")
		}
	}
	return problems
}

// or returns the secrets, and of those that are empty the others.
func or(s, others topology.Secrets) topology.Secrets {
	return topology.Secrets{
		AdminPassword: cmp.Or(s.AdminPassword, others.AdminPassword),
		StatsPassword: cmp.Or(s.StatsPassword, others.StatsPassword),
		ErlangCookie:  cmp.Or(s.ErlangCookie, others.ErlangCookie),
	}
}

// joinMistakes makes one list of the mistakes in several errors.
func joinMistakes(errs ...error) error {
	var mistakes topology.Problems
	var others []error
	for _, err := range errs {
		if invalid, ok := errors.AsType[topology.Problems](err); ok {
			mistakes = append(mistakes, invalid...)
		} else {
			others = append(others, err)
		}
	}
	return errors.Join(mistakes.Err(), errors.Join(others...))
}
