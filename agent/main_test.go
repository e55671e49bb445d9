package main

import (
	"bytes"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/topology"
)

func TestLogFormat(t *testing.T) {
	for format, want := range map[string]string{"": `level=INFO msg="it runs"`, "json": `"msg":"it runs"`} {
		t.Setenv(topology.LogFormatVariable, format)
		var text bytes.Buffer
		slog.New(logHandler(&text)).Info("it runs")
		assert.Contains(t, text.String(), want)
	}
}
