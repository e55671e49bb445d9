package erlang

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// fakeEvaluator returns an evaluator that prints the given JSON in the same way as loader.erl.
func fakeEvaluator(answer string) Evaluator {
	return func(context.Context, string) (string, error) {
		return "a warning\n" + answerPrefix + base64.StdEncoding.EncodeToString([]byte(answer)) + "\nok\n", nil
	}
}

func TestRunDecodesResults(t *testing.T) {
	// Node returns a call to a function of the Erlang module warren_node.
	call := Node("report", nil)
	var result struct{ Members int }
	require.NoError(t, call.Run(t.Context(), fakeEvaluator(`{"result": {"members": 3}}`), &result))
	assert.Equal(t, 3, result.Members)
	assert.EqualError(t, call.Run(t.Context(), fakeEvaluator(`{"error": "undef"}`), nil),
		"warren_node:report failed: undef")
	assert.ErrorContains(t, call.Run(t.Context(), fakeEvaluator(`{"result": []}`), &result), "decoding the result")
	silent := func(context.Context, string) (string, error) { return "ok\n", nil }
	assert.ErrorContains(t, call.Run(t.Context(), silent, nil), "printed no result")
}

func TestAFailedCallDoesNotAffectTheOthers(t *testing.T) {
	both := func(ctx context.Context, script string) (string, error) {
		first, _ := fakeEvaluator(`{"error": "over budget"}`)(ctx, script)
		second, _ := fakeEvaluator(`{"result": 7}`)(ctx, script)
		return first + second, nil
	}
	answers, err := RunAll(t.Context(), both, Doctor("sizes", nil), Doctor("clients", nil))
	require.NoError(t, err)
	assert.EqualError(t, answers[0].Decode(nil), "warren_doctor:sizes failed: over budget")
	var result int
	require.NoError(t, answers[1].Decode(&result))
	assert.Equal(t, 7, result)
}

// An argument must only appear in the script in base64, so that it cannot inject Erlang code.
func TestAnArgumentCannotBecomeCode(t *testing.T) {
	text, err := script(scriptOptions{when: now}, Node("add_replica", `"), halt(). %`))
	require.NoError(t, err)
	binding, rest, _ := strings.Cut(text, "\n")
	assert.Regexp(t, `^Request = "[A-Za-z0-9+/=]+",$`, binding)
	assert.Equal(t, loader, rest)
}

// A module's version is the checksum of its source.
func TestCommentsDoNotChangeTheVersionOfAModule(t *testing.T) {
	plain := module{source: "a() -> ok.\n"}
	assert.Equal(t, plain.checksum(), module{source: "%% Comment\n\na() -> ok.\n"}.checksum())
	assert.NotEqual(t, plain.checksum(), module{source: "a() -> no.\n"}.checksum())
}

// fakeNodes returns a NewNode whose nodes test the requested modules as warren_self_test.erl does. outcome
// receives a module and the modules that have been tested before it on the same node.
func fakeNodes(t *testing.T, outcome func(module string, earlier []string) string) NewNode {
	return func(ctx context.Context, test func(context.Context, Evaluator) error) error {
		return test(ctx, func(ctx context.Context, script string) (string, error) {
			encoded := strings.Split(script, `"`)[1]
			var request struct{ Calls []struct{ Argument []string } }
			decoder := json.NewDecoder(base64.NewDecoder(base64.StdEncoding, strings.NewReader(encoded)))
			require.NoError(t, decoder.Decode(&request))
			var verdicts []verdict
			names := request.Calls[0].Argument
			for i, name := range names {
				v := verdict{Outcome: outcome(name, names[:i]), Reason: "why"}
				verdicts = append(verdicts, v)
				if v.Outcome == "failed" || v.Outcome == "timeout" {
					break
				}
			}
			answer, err := json.Marshal(map[string]any{"result": map[string]any{"verdicts": verdicts}})
			require.NoError(t, err)
			return fakeEvaluator(string(answer))(ctx, script)
		})
	}
}

func TestAModuleThatFailsOnlyTurnsOffItsOwnFeatures(t *testing.T) {
	outcomes := map[string]string{
		"warren_transfer": "failed", "node_repair": "unusable", "temp_queues": "timeout",
	}
	result, err := SelfTest(t.Context(), fakeNodes(t, func(module string, earlier []string) string {
		if module == "letter_tracker" && len(earlier) > 0 {
			return "failed" // Another test has left something behind.
		}
		return cmp.Or(outcomes[module], "passed")
	}), topology.NewestSeries)
	require.NoError(t, err)
	// Moving messages and backups both depend on warren_transfer.
	assert.Equal(t, []topology.FeatureFailure{
		{Feature: topology.FeatureMessages, Reason: "why"},
		{Feature: topology.FeatureBackup, Reason: "why"},
		{Feature: topology.FeatureRepairs, Reason: "why"},
		{Feature: topology.FeatureTempQueues, Reason: "why", RanOutOfTime: true},
	}, result.Failures)
}

// internalCall matches a call to one of RabbitMQ's modules, or to a library that is bundled with RabbitMQ.
var internalCall = regexp.MustCompile(
	`\b(rabbit\w*|amqqueue|ra|ra_\w+|osiris\w*|khepri\w*|mc|mc_\w+|prometheus\w*):[a-z]\w*[(/]`)

func TestEveryModuleThatCallsRabbitMQHasASelfTest(t *testing.T) {
	files, err := filepath.Glob("*.erl")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		name := strings.TrimSuffix(file, ".erl")
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		if name == "loader" || name == "warren_self_test" || !internalCall.Match(source) {
			continue // Every self-test exercises loader and warren_self_test.
		}
		isTested := slices.ContainsFunc(allModules(), func(m module) bool { return m.name == name })
		assert.True(t, isTested, name)
	}
}

func TestTheManualListsEveryModule(t *testing.T) {
	page, err := os.ReadFile("../../../docs/erlang-modules.md")
	require.NoError(t, err)
	files, err := filepath.Glob("*.erl")
	require.NoError(t, err)
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		if name := strings.TrimSuffix(file, ".erl"); strings.Contains(string(source), "-module("+name+")") {
			assert.Contains(t, string(page), "`"+name+"`")
		}
	}
}
