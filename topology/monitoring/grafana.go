package monitoring

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"path"

	"warren/topology"
)

// grafanaUnits maps each Unit to its name in Grafana.
var grafanaUnits = map[Unit]string{
	Count: "short", PerSecond: "cps", Bytes: "bytes", ByteRate: "Bps", Seconds: "s",
}

// object is a JSON or YAML object.
type object = map[string]any

// Grafana renders a dashboard as JSON for import into Grafana. Grafana prompts for the data source during
// the import.
func Grafana(s Stack, d Dashboard) string {
	dashboard := grafanaDashboard(s, d, "${DS_PROMETHEUS}")
	dashboard["__inputs"] = []object{{
		"name": "DS_PROMETHEUS", "label": "Prometheus", "type": "datasource", "pluginId": "prometheus",
	}}
	return renderJSON(dashboard)
}

// grafanaDashboard builds a Grafana dashboard whose panels query the given data source. Grafana limits a
// dashboard's uid to 40 characters. A stack's name can be too long for that, so the uid contains a hash of
// the stack's name instead.
func grafanaDashboard(s Stack, d Dashboard, dataSourceUID string) object {
	const panelsPerRow, height = 2, 8
	const width = 24 / panelsPerRow // Grafana's grid is 24 units wide.
	var panels []object
	for i, p := range d.Panels {
		var targets []object
		for j, q := range p.Queries {
			targets = append(targets, object{
				"refId": string(rune('A' + j)), "expr": q.WithRateWindow("$__rate_interval"), "legendFormat": q.Legend,
			})
		}
		panels = append(panels, object{
			"id": i + 1, "type": "timeseries", "title": p.Title, "description": p.Help,
			"datasource": object{"type": "prometheus", "uid": dataSourceUID},
			"targets":    targets,
			"gridPos": object{"x": i % panelsPerRow * width, "y": i / panelsPerRow * height, "w": width,
				"h": height},
			"fieldConfig": object{"defaults": object{"unit": grafanaUnits[p.Unit], "min": 0}, "overrides": []any{}},
		})
	}
	return object{
		"uid":   fmt.Sprintf("warren-%.4x-%s", sha256.Sum256([]byte(s.Name)), d.Name),
		"title": "Warren " + s.Name + ": " + d.Title, "tags": []string{"warren", "rabbitmq"},
		"schemaVersion": 39, "refresh": "5s", "time": object{"from": "now-15m", "to": "now"},
		"panels": panels,
	}
}

func renderJSON(value any) string {
	text, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		panic(fmt.Sprintf("monitoring: %v", err)) // All types used here can be marshalled.
	}
	return string(text) + "\n"
}

// These are the directories from which the stack's own Grafana loads, in this order: the definition of its
// data source, the "provider" file that tells it where the dashboards are, and the dashboards themselves.
const (
	grafanaSourcesDir    = "/etc/grafana/provisioning/datasources"
	grafanaProvidersDir  = "/etc/grafana/provisioning/dashboards"
	grafanaDashboardsDir = topology.UploadPath + "/dashboards"
)

// sourceUID identifies the stack's Prometheus as a data source in the stack's Grafana.
const sourceUID = "warren"

// GrafanaFiles returns the files for the stack's own Grafana, by path. They provision the stack's
// Prometheus as a data source, and the dashboards. They contain no secrets, because Grafana reads the
// password from [PasswordPath].
func GrafanaFiles(s Stack) map[string]string {
	scheme := "http"
	options := object{"timeInterval": formatDuration(scrapeInterval), "httpMethod": "POST"}
	// The image's entry point sets this variable. With $__file{}, Grafana would expand any $ in the password.
	secrets := map[string]string{"basicAuthPassword": "$GF_SECURITY_ADMIN_PASSWORD"}
	if s.TLS {
		scheme = "https"
		options["tlsAuthWithCACert"] = true
		options["serverName"] = s.ServerName
		secrets["tlsCACert"] = "$__file{" + AuthorityPath + "}"
	}
	files := map[string]string{
		path.Join(grafanaSourcesDir, "warren.yaml"): renderYAML(object{"apiVersion": 1, "datasources": []object{{
			"name": "Prometheus of " + s.Name, "uid": sourceUID, "type": "prometheus", "access": "proxy",
			"isDefault": true, "editable": false,
			"url":       scheme + "://" + hostPort(topology.PrometheusHost, topology.PrometheusWebPort),
			"basicAuth": true, "basicAuthUser": s.Username,
			"jsonData": options, "secureJsonData": secrets,
		}}}),
		path.Join(grafanaProvidersDir, "warren.yaml"): renderYAML(object{"apiVersion": 1, "providers": []object{{
			"folder": "Warren", //nolint:misspell // This is the key that Grafana expects.
			"name":   "warren", "type": "file", "disableDeletion": true,
			"options": object{"path": grafanaDashboardsDir},
		}}}),
	}
	for _, d := range Dashboards(s) {
		files[path.Join(grafanaDashboardsDir, d.Name+".json")] = renderJSON(grafanaDashboard(s, d, sourceUID))
	}
	return files
}

// GrafanaEnvironment returns the environment of the stack's own Grafana as alternating names and values.
func GrafanaEnvironment(c *topology.Cluster, s Stack) []string {
	env := []string{
		"GF_SERVER_ROOT_URL", c.Monitors()[0].Output().GrafanaURL,
		"GF_SECURITY_ADMIN_USER", s.Username,
		"GF_SECURITY_ADMIN_PASSWORD__FILE", PasswordPath,
		"GF_USERS_ALLOW_SIGN_UP", "false",
		"GF_ANALYTICS_REPORTING_ENABLED", "false",
		"GF_ANALYTICS_CHECK_FOR_UPDATES", "false",
		"GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES", "false",
		"GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH", path.Join(grafanaDashboardsDir, "overview.json"),
	}
	if s.TLS {
		env = append(env, "GF_SERVER_PROTOCOL", "https", "GF_SERVER_CERT_FILE", CertificatePath,
			"GF_SERVER_CERT_KEY", CertificatePath, "GF_SERVER_CERTS_WATCH_INTERVAL", "1m")
	}
	return env
}
