package component

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"time"

	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/stackconfig"
)

// ClusterArgs contains the arguments of [NewCluster]. The zero value describes a three-node cluster that is
// protected against deletion and uses the official images, with a load balancer on RabbitMQ's conventional
// ports on 127.0.0.1. All secrets in the arguments are stored encrypted.
type ClusterArgs struct {
	// Name appears in the names and labels of all the cluster's Docker objects. It must be unique on the
	// engine, and cannot be changed later. The default is "<project>-<stack>-<component>".
	Name string
	// Settings contains the settings described in docs/configuration.md. Paths are relative to the project
	// directory. For an inline program of the Automation API, that is the closest directory with a Pulumi.yaml
	// at or above the working directory, or else the working directory. A second cluster on the same machine
	// needs different Ports.
	Settings topology.Config
	// Definitions contains the application's users, queues and policies as YAML or JSON. They are added to the
	// definitions in the files that Settings.Application lists.
	Definitions string

	// Secrets contains the cluster's secrets. Empty fields are generated and stored in the stack's state.
	Secrets topology.Secrets
	// UserPasswords maps the names of the application's users to their passwords. Passwords that are not
	// listed are generated.
	UserPasswords map[string]string
	// Certificate is your own server certificate for Settings.TLS. By default, certificates are issued by a CA
	// that is stored in the stack's state.
	Certificate certificate.Custom
	// AlertReceivers configures who is notified of alerts if Settings.Monitoring is enabled. It contains
	// receivers and a route in Alertmanager's format.
	AlertReceivers string

	// Engine is the address of the Docker engine that NewCluster inspects before it deploys. By default, the
	// address comes from the docker:host setting or from DOCKER_HOST. If you pass the component your own
	// Docker provider, and that provider uses a different engine, set Engine to the provider's address.
	// NewCluster fails if Pulumi turns out to deploy to an engine other than the inspected one.
	Engine string
	// PlainNames names the component's child resources "rabbit1" instead of "<component>-rabbit1". Only use it
	// in a program with a single cluster, because the names of two clusters would clash.
	PlainNames bool

	// parseProblems contains the problems that ParseArgs found.
	parseProblems topology.Problems
	// isParsed is true if the arguments come from ParseArgs, and not from Go code.
	isParsed bool
}

// ParseArgs converts stack settings to arguments. The settings are in the form in which Pulumi stores them,
// except that keys have no namespace. Values are strings, and structured values are JSON. The encrypted
// function reports whether a setting is stored as a secret. Invalid settings are reported later by
// [NewCluster], together with all other problems.
func ParseArgs(settings map[string]string, encrypted func(key string) bool) *ClusterArgs {
	a := &ClusterArgs{isParsed: true}
	a.Settings, a.parseProblems = stackconfig.Decode(settings)
	// secret returns the value of a setting that must be encrypted, and records a problem if it is stored in
	// plain text or is empty. An empty remedy selects the default advice.
	secret := func(key, remedy string) string {
		value, set := settings[key]
		if set && !encrypted(key) {
			a.parseProblems.Add(key, "is stored in plain text",
				cmp.Or(remedy, "set it with `warren pulumi config set --secret "+stackconfig.Namespace+key+"`"))
		}
		if set && value == "" {
			a.parseProblems.Add(key, "is empty", "set a value, or remove the key")
		}
		return value
	}
	a.Secrets = topology.Secrets{
		AdminPassword: secret("adminPassword", ""), StatsPassword: secret("statsPassword", ""),
		ErlangCookie: secret("erlangCookie", ""),
	}
	a.Certificate = certificate.Custom{
		Certificate: settings[certificate.CertificateSetting], Authority: settings[certificate.AuthoritySetting],
		Key: secret(certificate.PrivateKeySetting, "get a new certificate, and set its key with `warren pulumi "+
			"config set --secret warren:tlsKey <key.pem`"),
	}
	a.AlertReceivers = secret(stackconfig.ReceiversSetting,
		"set it with `warren pulumi config set --secret warren:"+stackconfig.ReceiversSetting+" <receivers.yaml`")
	const remedy = "set each with `warren pulumi config set --secret --path 'warren:userPasswords[\"NAME\"]'`"
	passwords := cmp.Or(secret(userPasswordsKey, remedy), "{}")
	if err := json.Unmarshal([]byte(passwords), &a.UserPasswords); err != nil {
		a.parseProblems.Add(userPasswordsKey, "is not a map of users to passwords", remedy)
	}
	return a
}

// resolve validates the arguments and returns the cluster that they describe. now is the time at which the
// certificates must be valid. The error lists all problems at once.
func (a *ClusterArgs) resolve(now time.Time) (*topology.Cluster, error) {
	// cluster is nil if the settings are invalid.
	cluster, err := stackconfig.New(a.Name, a.Settings, a.parseProblems...)
	var problems topology.Problems
	if cluster != nil {
		problems = a.conflicts(cluster, now)
	}
	if a.Certificate.IsSet() {
		var names []string
		if cluster != nil {
			names = cluster.ServerNames()
		}
		problems = append(problems, a.Certificate.Check(names, now)...)
	}
	if a.AlertReceivers != "" {
		err = joinProblems(err, stackconfig.ValidateReceivers(a.AlertReceivers))
	}
	// Secrets that are not configured will be generated later. Until then, valid placeholders stand in for
	// them, so that only the configured secrets are validated.
	placeholders := topology.Secrets{AdminPassword: "-", StatsPassword: "-", ErlangCookie: "-"}
	return cluster,
		joinProblems(err, problems.Err(), stackconfig.ValidateSecrets(withDefaults(a.Secrets, placeholders)))
}

// grafanaVariable matches what Grafana expands in the value of a setting.
var grafanaVariable = regexp.MustCompile(`\$(__\w+)?\{[^}]+\}`)

// conflicts returns a problem for each argument that contradicts the cluster's settings, and for each
// client CA certificate that has expired.
func (a *ClusterArgs) conflicts(cluster *topology.Cluster, now time.Time) (problems topology.Problems) {
	if a.AlertReceivers != "" && !cluster.HasPrometheus() {
		problems.Add(stackconfig.ReceiversSetting, "is set, but the stack has no Alertmanager",
			"set warren:monitoring to true, or remove it")
	}
	if grafanaVariable.MatchString(a.Secrets.StatsPassword) && cluster.HasGrafana() {
		problems.Add("statsPassword", "contains text like ${name}, which Grafana would replace",
			"choose another password")
	}
	if a.Certificate.IsSet() && !cluster.HasTLS() {
		problems.Add(certificate.CertificateSetting, "is set, but warren:tls is off",
			"set warren:tls to optional or required, or remove the certificate")
	}
	if size := len(a.Certificate.Authority); cluster.NeedsTLSBetweenHosts() &&
		size > certificate.MaxHAProxyPEMBytes {
		problems.Add(certificate.AuthoritySetting,
			fmt.Sprintf("is %d bytes long, but HAProxy accepts at most %d", size, certificate.MaxHAProxyPEMBytes),
			"include only the certificate of the CA that signed yours")
	}
	// The error can be ignored, because stackconfig.New has already validated this setting.
	authorities, _ := certificate.Parse(cluster.TLSClientAuthority)
	for _, authority := range authorities {
		if now.After(authority.NotAfter) {
			problems.Add("tlsClientCaCertificate", fmt.Sprintf("contains the certificate of %q, which expired on %s",
				authority.Subject.CommonName, authority.NotAfter.UTC().Format(time.DateOnly)),
				"remove that certificate, or replace it with a valid one")
		}
	}
	return problems
}

// withDefaults returns s with each empty secret replaced by its default.
func withDefaults(s, defaults topology.Secrets) topology.Secrets {
	return topology.Secrets{
		AdminPassword: cmp.Or(s.AdminPassword, defaults.AdminPassword),
		StatsPassword: cmp.Or(s.StatsPassword, defaults.StatsPassword),
		ErlangCookie:  cmp.Or(s.ErlangCookie, defaults.ErlangCookie),
	}
}

// joinProblems is like errors.Join, but merges the errors of type [topology.Problems] into a single list.
func joinProblems(errs ...error) error {
	var problems topology.Problems
	var others []error
	for _, err := range errs {
		if invalid, ok := errors.AsType[topology.Problems](err); ok {
			problems = append(problems, invalid...)
		} else {
			others = append(others, err)
		}
	}
	return errors.Join(problems.Err(), errors.Join(others...))
}
