package main

import (
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestParseBuildInfo(t *testing.T) {
	info := &debug.BuildInfo{GoVersion: "go1.26.8", Settings: []debug.BuildSetting{
		{Key: "vcs.revision", Value: "0123456"}, {Key: "vcs.modified", Value: "true"},
	}}
	assert.Equal(t, buildInfo{Revision: "0123456, modified", Go: "go1.26.8"}, parseBuildInfo(info))
	info.Settings[1].Value = "false"
	assert.Equal(t, "0123456", parseBuildInfo(info).Revision)
	info.Settings = nil
	info.Main.Version = "v1.2.3"
	assert.Equal(t, "v1.2.3", parseBuildInfo(info).Revision, "built from a module")
}
