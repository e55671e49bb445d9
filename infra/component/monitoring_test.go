package component

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
	"warren/topology/monitoring"
)

// monitoredConfig contains the settings of a stack with monitoring.
var monitoredConfig = topology.Config{Monitoring: topology.MonitoringConfig{Enabled: true}}

func TestMonitoringIsOffByDefault(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})
	for _, typ := range []string{pulumitest.Container, pulumitest.Volume, pulumitest.Image} {
		for name := range r.OfType(typ) {
			assert.NotContains(t, name, "prometheus")
			assert.NotContains(t, name, "alertmanager")
		}
	}
}

func TestMonitoringStartsAfterTheCluster(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, monitoredConfig)
	for _, name := range []string{"prometheus", "alertmanager"} {
		c := r.OfType(pulumitest.Container)[name]
		// "reconcile" is the reconcile job, the container that finishes the deployment of the cluster.
		assert.Contains(t, c.DependsOn, "reconcile", "%s must be created last and deleted first", name)
		assert.Equal(t, "monitoring", c.Parent)
		assert.Equal(t, "warren-test-"+name, c.Inputs["name"].StringValue())
		assert.Equal(t, "65534:65534", c.Inputs["user"].StringValue(), "the container must not run as root")
		assert.Equal(t, name, c.Labels()[topology.LabelRole])
		assert.Positive(t, c.Inputs["memory"].NumberValue(), "the container must have a memory limit")
		assert.Contains(t, r.OfType(pulumitest.Volume), name+"-data", "the data must outlive the container")
		for _, port := range pulumitest.Array(c.Inputs["ports"]) {
			assert.Equal(t, "127.0.0.1", port.ObjectValue()["ip"].StringValue())
		}
	}
}

func TestGrafanaIsDeployedIfItsImageIsConfigured(t *testing.T) {
	assert.NotContains(t, declare(t, &enginetest.Fake{}, monitoredConfig).OfType(pulumitest.Container),
		"grafana")
	config := monitoredConfig
	config.Monitoring.GrafanaImage = "grafana/grafana:12.2.0"
	c := declare(t, &enginetest.Fake{}, config).OfType(pulumitest.Container)["grafana"]
	assert.Equal(t, "warren-test-grafana", c.Inputs["name"].StringValue())
	assert.Contains(t, pulumitest.Plain(c.Inputs["command"]), "/run.sh", "the image's entry point must run")
	assert.Contains(t, c.DependsOn, "reconcile")
	// "s3cret-s" is the statistics password that declare gives the stack. It protects the monitoring pages.
	assert.NotContains(t, fmt.Sprint(pulumitest.Plain(c.Inputs["envs"])), "s3cret-s")
	for _, upload := range pulumitest.Array(c.Inputs["uploads"]) {
		content := upload.ObjectValue()["content"]
		containsSecret := strings.Contains(fmt.Sprint(pulumitest.Plain(content)), "s3cret-s")
		assert.Equal(t, containsSecret, content.IsSecret(), upload.ObjectValue()["file"].StringValue())
	}
}

// Enabling monitoring must not change the files or dependencies of the cluster's other containers.
// Otherwise, changing an alert could replace a node.
func TestNodesDoNotDependOnMonitoring(t *testing.T) {
	without := declare(t, servingEngine(), topology.Config{})
	with := declare(t, servingEngine(), monitoredConfig)
	for name, before := range without.OfType(pulumitest.Container) {
		after := with.OfType(pulumitest.Container)[name]
		assert.Equal(t, pulumitest.Plain(before.Inputs["uploads"]), pulumitest.Plain(after.Inputs["uploads"]), name)
		assert.Equal(t, before.DependsOn, after.DependsOn, name)
	}
}

func TestMonitoringRevealsNoSecret(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, monitoredConfig)
	for _, name := range []string{"prometheus", "alertmanager"} {
		for key, value := range r.OfType(pulumitest.Container)[name].Inputs {
			if key != "uploads" {
				// "s3cret-s" is the statistics password that declare gives the stack.
				assert.NotContains(t, fmt.Sprint(pulumitest.Plain(value)), "s3cret-s", "%s of %s", key, name)
				continue
			}
			for _, upload := range value.ArrayValue() {
				content := upload.ObjectValue()["content"]
				text := fmt.Sprint(pulumitest.Plain(content))
				// "$2a$" is the prefix of a bcrypt password hash.
				containsSecret := strings.Contains(text, "s3cret-s") || strings.Contains(text, "$2a$")
				assert.Equalf(t, containsSecret, content.IsSecret(), "%s of %s",
					upload.ObjectValue()["file"].StringValue(), name)
			}
		}
	}
}

func TestMonitoringOfAStackWithTLSHasCertificates(t *testing.T) {
	config := monitoredConfig
	config.TLS = topology.TLSRequired
	r := declare(t, &enginetest.Fake{}, config)
	for name, want := range map[string][]string{
		"prometheus":   {monitoring.CertificatePath, monitoring.AuthorityPath},
		"alertmanager": {monitoring.CertificatePath},
	} {
		files := map[string]bool{}
		for _, upload := range pulumitest.Array(r.OfType(pulumitest.Container)[name].Inputs["uploads"]) {
			file := upload.ObjectValue()["file"].StringValue()
			files[file] = true
			if file == monitoring.CertificatePath {
				assert.True(t, upload.ObjectValue()["content"].IsSecret(), "the file also contains the private key")
			}
		}
		for _, file := range want {
			assert.Contains(t, files, file, name)
		}
	}
}

func TestMonitoringRunsOnTwoHosts(t *testing.T) {
	config := monitoredConfig
	config.Hosts = threeHosts()
	config.TLS = topology.TLSOff
	r := declare(t, &enginetest.Fake{}, config)
	for _, host := range []string{"h1", "h2"} {
		// The Docker provider for a host is named "engine-HOST".
		assert.Equal(t, "engine-"+host, r.OfType(pulumitest.Container)["prometheus-"+host].Provider)
		assert.Equal(t, "engine-"+host, r.OfType(pulumitest.Container)["alertmanager-"+host].Provider)
	}
	assert.NotContains(t, r.OfType(pulumitest.Container), "prometheus-h3")
	var ports []float64
	for _, p := range pulumitest.Array(r.OfType(pulumitest.Container)["haproxy-h2"].Inputs["ports"]) {
		ports = append(ports, p.ObjectValue()["external"].NumberValue())
	}
	// 8405 is the port on which HAProxy serves its metrics.
	assert.Contains(t, ports, 8405.0, "the Prometheus on the other host scrapes this port")
}
