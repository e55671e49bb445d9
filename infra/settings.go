package main

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/topology"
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

// now is the time by which certificates are judged and issued.
var now = time.Now

// resolve returns the cluster that the settings describe, and the secrets that are configured. The error
// lists every mistake at once.
func (s settings) resolve(stack string) (*topology.Cluster, topology.Secrets, error) {
	raw := map[string]string{}
	for key, value := range s.values {
		if name, ours := strings.CutPrefix(key, namespace); ours {
			raw[name] = value
		}
	}
	cluster, clusterErr := stackconfig.Parse(stack, raw)
	secrets, secretsErr := s.secrets()
	_, ownErr := s.ownCertificate(cluster, now())
	_, receiversErr := s.receivers(cluster)
	clientsErr := clientAuthorityEnded(cluster, now())
	if err := joinMistakes(clusterErr, secretsErr, ownErr, clientsErr, receiversErr); err != nil {
		return nil, topology.Secrets{}, err
	}
	return cluster, secrets, nil
}

// joinMistakes makes one list of the mistakes in several errors.
func joinMistakes(errs ...error) error {
	var mistakes topology.Problems
	var others []error
	for _, err := range errs {
		var invalid topology.Problems
		if errors.As(err, &invalid) {
			mistakes = append(mistakes, invalid...)
		} else {
			others = append(others, err)
		}
	}
	if len(mistakes) > 0 {
		others = slices.Insert(others, 0, error(mistakes))
	}
	return errors.Join(others...)
}

// docker is a setting of Pulumi's Docker provider, such as docker:host for "host"; empty when that is left to
// the environment.
func (s settings) docker(name string) string { return s.values["docker:"+name] }
