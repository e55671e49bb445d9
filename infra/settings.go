package main

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/stackconfig"
)

const namespace = stackconfig.Namespace

// settings are a stack's configuration values as Pulumi hands them to a program: full keys, values as text,
// structured ones as JSON.
type settings struct {
	values map[string]string
	// encrypted are the keys of the values that are stored encrypted.
	encrypted []string
}

// settingsOf reads the settings, in whichever namespace they are.
func settingsOf(info *pulumi.RunInfo) settings {
	s := settings{values: maps.Clone(info.Config), encrypted: slices.Clone(info.ConfigSecretKeys)}
	for key, alias := range stackconfig.Aliases(info.Project, info.Config) {
		s.values[key] = info.Config[alias]
		if slices.Contains(info.ConfigSecretKeys, alias) {
			s.encrypted = append(s.encrypted, key)
		}
	}
	return s
}

// get returns a setting of Warren's, and reports whether it is set.
func (s settings) get(name string) (string, bool) {
	value, set := s.values[namespace+name]
	return value, set
}

// secret is get for a setting that must be stored encrypted. If it is not, that is a problem with a remedy.
func (s settings) secret(name string, problems *topology.Problems, remedy string) (string, bool) {
	value, set := s.get(name)
	if set && !slices.Contains(s.encrypted, namespace+name) {
		problems.Add(name, "is stored in plain text", remedy)
	}
	return value, set
}

// configuration is what the settings describe.
type configuration struct {
	cluster *topology.Cluster
	// configured are the secrets that are set; the others are empty.
	configured topology.Secrets
	own        certificate.Own
	receivers  string
}

// now is the time by which certificates are judged and issued.
var now = time.Now

// resolve returns what the settings describe. The error lists every mistake at once.
func (s settings) resolve(stack string) (c configuration, err error) {
	raw := map[string]string{}
	for key, value := range s.values {
		if name, ours := strings.CutPrefix(key, namespace); ours {
			raw[name] = value
		}
	}
	var clusterErr, secretsErr, ownErr, receiversErr error
	c.cluster, clusterErr = stackconfig.Parse(stack, raw)
	c.configured, secretsErr = s.secrets()
	c.own, ownErr = s.ownCertificate(c.cluster, now())
	c.receivers, receiversErr = s.receivers(c.cluster)
	return c, joinMistakes(clusterErr, secretsErr, ownErr, checkClientAuthority(c.cluster, now()), receiversErr)
}

// secrets returns the secrets that are configured; the others are empty.
func (s settings) secrets() (topology.Secrets, error) {
	var problems topology.Problems
	read := func(name string) string {
		value, set := s.secret(name, &problems, "set it with `pulumi config set --secret "+namespace+name+"`")
		if set && value == "" {
			problems.Add(name, "is empty", "set it, or leave the key out to have one generated")
		}
		return value
	}
	configured := topology.Secrets{
		AdminPassword: read("adminPassword"), StatsPassword: read("statsPassword"),
		ErlangCookie: read("erlangCookie"),
	}
	// What is left out is no mistake.
	fine := topology.Secrets{AdminPassword: "-", StatsPassword: "-", ErlangCookie: "-"}
	return configured, joinMistakes(problems.Err(), stackconfig.ValidateSecrets(or(configured, fine)))
}

// receivers returns who is told of alerts, as the operator has written it; empty if there is nobody. The
// error lists every mistake in it that shows without Alertmanager. The cluster is nil if its own
// configuration has mistakes.
func (s settings) receivers(cluster *topology.Cluster) (string, error) {
	const key = stackconfig.ReceiversKey
	var problems topology.Problems
	text, set := s.secret(key, &problems,
		"set it with `pulumi config set --secret warren:"+key+" <receivers.yaml`")
	if !set {
		return "", nil
	}
	if cluster != nil && !cluster.HasPrometheus() {
		problems.Add(key, "is set, but the stack has no Alertmanager",
			"set warren:monitoring to true, or remove it")
	}
	return text, joinMistakes(problems.Err(), stackconfig.ValidateReceivers(text))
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

// docker returns a setting of Pulumi's Docker provider, such as docker:host for "host"; empty when that is
// left to the environment.
func (s settings) docker(name string) string { return s.values["docker:"+name] }
