package live

import (
	"context"
	"encoding/base64"
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/definitions"
	"warren/topology"
)

const screenedFile = `
vhosts: [{name: v, default_queue_type: quorum}]
exchanges: [{name: e, vhost: v, type: headers}]
queues:
  - {name: a, vhost: v, arguments: {x-expires: 0}}
  - {name: b, vhost: v, arguments: {x-expires: 0}}
  - {name: c, vhost: v, arguments: {x-queue-type: classic}}
bindings: [{source: e, vhost: v, destination: a}, {source: amq.topic, vhost: v, destination: a}]
global_parameters: [{name: g, value: 1}]`

func TestQuestionsHaveTheTypesButNoNames(t *testing.T) {
	app := parse(t, screenedFile)
	var questions []string
	for _, item := range app.Items {
		questions = append(questions, question(item, []*definitions.Application{app}))
	}
	const queue = `,"auto_delete":false,"durable":true,"kind":"queue"}`
	assert.Subset(t, questions, []string{
		"", // the global parameter
		`{"arguments":{"x-expires":0,"x-queue-type":"quorum"}` + queue,
		`{"arguments":{"x-queue-type":"classic"}` + queue,
		`{"arguments":{},"kind":"binding","routing_key":"","type":"headers"}`,
		`{"arguments":{},"kind":"binding","routing_key":"","type":"topic"}`,
	})
}

func TestScreeningOnlyRemovesWhatTheNodeAccepts(t *testing.T) {
	app := parse(t, screenedFile)
	screen := func(outputs topology.Outputs, result string, err error) (names []string) {
		s := &State{Actual: &definitions.Application{}, cluster: remoteCluster{outputs: outputs}}
		s.evaluate = func(context.Context, string) (string, error) {
			return "warren-answer:" + base64.StdEncoding.EncodeToString([]byte(`{"result":`+result+`}`)), err
		}
		for _, item := range s.screen(t.Context(), app.Items, []*definitions.Application{app}) {
			names = append(names, item.Name)
		}
		return names
	}
	// The questions are sorted, and the first is the one that the queues a and b share.
	const answers = "[false,true,true,true,true,true]"
	assert.Equal(t, []string{"g", "a", "b"}, screen(topology.Outputs{}, answers, nil))

	assert.Len(t, screen(topology.Outputs{}, answers, errors.New("the node is down")), len(app.Items))
	assert.Len(t, screen(topology.Outputs{}, "[true]", nil), len(app.Items))
	var untested topology.Outputs
	untested.SelfTest.Fail(topology.FeatureFailure{Feature: topology.FeatureDefinitionsCheck})
	assert.Len(t, screen(untested, answers, nil), len(app.Items))
}
