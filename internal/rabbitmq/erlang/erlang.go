// Package erlang contains all the Erlang code that Warren runs, and therefore everything that depends on
// RabbitMQ's internal functions. Warren only uses it where RabbitMQ has neither an HTTP endpoint nor a
// command.
//
// A [Call] names a function in one of the modules. Its argument and its result are passed as JSON. The
// script loader.erl compiles the module inside the node, unless that version is already loaded, and then
// calls the function.
//
// A call runs under a budget of memory, processes and time, and fails if it exceeds that budget. Only the
// functions that a module lists in its attribute actions are exempt. See warren_budget.erl.
//
// Internal functions can change in any release. [SelfTest] checks whether the modules work with the
// RabbitMQ version in an image.
package erlang

import (
	"context"
	_ "embed"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"regexp"
	"slices"
	"strings"
)

//go:embed loader.erl
var loader string

// ListenScript listens on the TCP ports that follow -extra on the erl command line. Pass it to erl with
// -eval. It does not need RabbitMQ.
//
//go:embed listen.erl
var ListenScript string

// Call is a call of a function in one of Warren's modules.
type Call struct {
	module   module
	function string
	argument any
	// dependencies lists the other modules that the function needs.
	dependencies []module
}

// String returns the names of the module and the function, such as "warren_node:app_state".
func (c Call) String() string { return c.module.name + ":" + c.function }

// answerPrefix starts the line on which loader.erl prints the result of a call, as base64-encoded JSON.
const answerPrefix = "warren-answer:"

// Run makes the call in a running Erlang VM, and decodes the return value into result unless result is nil.
// If the function raises an exception, the error describes it but omits the function's arguments.
func (c Call) Run(ctx context.Context, evaluate Evaluator, result any) error {
	answers, err := RunAll(ctx, evaluate, c)
	if err != nil {
		return fmt.Errorf("%s: %w", c, err)
	}
	return answers[0].Decode(result)
}

// Answer is the outcome of a call.
type Answer struct {
	call Call
	// encoded is the rest of the line that starts with answerPrefix.
	encoded string
}

// RunAll makes several calls one after another, with a single script. It returns an answer for each call.
// Each call has a budget of its own, and a call that fails does not affect the others.
func RunAll(ctx context.Context, evaluate Evaluator, calls ...Call) ([]Answer, error) {
	text, err := script(scriptOptions{when: now}, calls...)
	if err != nil {
		return nil, err
	}
	output, err := evaluate(ctx, text)
	if err != nil {
		return nil, err
	}
	printed := strings.Split(output, answerPrefix)[1:]
	if len(printed) != len(calls) {
		return nil, fmt.Errorf("the node printed no result: %.300q", output)
	}
	answers := make([]Answer, len(calls))
	for i, call := range calls {
		line, _, _ := strings.Cut(printed[i], "\n")
		answers[i] = Answer{call, line}
	}
	return answers, nil
}

// Decode returns the call's error, or decodes its return value into result unless result is nil.
func (a Answer) Decode(result any) error {
	var answer struct {
		Result json.RawMessage
		Error  string
	}
	err := json.NewDecoder(base64.NewDecoder(base64.StdEncoding, strings.NewReader(a.encoded))).Decode(&answer)
	if err != nil {
		return fmt.Errorf("decoding the output of %s: %w", a.call, err)
	}
	if answer.Error != "" {
		return fmt.Errorf("%s failed: %.2000s", a.call, answer.Error)
	}
	if result == nil {
		return nil
	}
	if err := json.Unmarshal(answer.Result, result); err != nil {
		return fmt.Errorf("decoding the result of %s: %w", a.call, err)
	}
	return nil
}

// StartupScript returns a script that makes the given calls in the background once a node has started. A
// failed call is logged as a warning in the node's log. Write the script to a file, and add
// [StartupArguments] to the arguments of the node's Erlang VM.
func StartupScript(calls ...Call) (string, error) {
	return script(scriptOptions{when: atStartup}, calls...)
}

// StartupArguments returns the arguments that make an Erlang VM run the script at path.
func StartupArguments(path string) string { return "-run file eval " + path }

// BootArguments returns the arguments that make an Erlang VM run the script at path, and then boot RabbitMQ.
// They need [NoBootVariable] in the environment.
func BootArguments(path string) string { return StartupArguments(path) + " -s rabbit boot" }

// NoBootVariable is the environment variable that makes rabbitmq-server start only the Erlang VM.
const NoBootVariable = "RABBITMQ_NODE_ONLY"

// timing says when a script runs, and therefore how it reports on its calls.
type timing string

const (
	// now prints the results.
	now timing = "now"
	// beforeBoot ends the Erlang VM if a call fails.
	beforeBoot timing = "before-boot"
	// atStartup makes the calls in the background, and logs their failures.
	atStartup timing = "startup"
)

type scriptOptions struct {
	when timing
	// cache is the directory in which compiled modules are kept. If it is empty, they are not kept.
	cache string
}

// script returns loader.erl with its variable Request bound to the calls.
func script(options scriptOptions, calls ...Call) (string, error) {
	modules := []map[string]any{}
	encodedCalls := []map[string]any{}
	var seen []module
	for _, call := range calls {
		encodedCalls = append(encodedCalls,
			map[string]any{"module": call.module.name, "function": call.function, "argument": call.argument})
		for _, m := range append([]module{budgetModule(), call.module}, call.dependencies...) {
			if slices.Contains(seen, m) {
				continue
			}
			seen = append(seen, m)
			modules = append(modules, map[string]any{"name": m.name, "checksum": m.checksum(), "source": m.source})
		}
	}
	request, err := json.Marshal(map[string]any{
		"modules": modules, "calls": encodedCalls, "when": options.when, "cache": options.cache,
	})
	if err != nil {
		return "", err
	}
	return `Request = "` + base64.StdEncoding.EncodeToString(request) + "\",\n" + loader, nil
}

// module is an Erlang module in one of this package's files.
type module struct{ name, source string }

var commentOrBlankLines = regexp.MustCompile(`(?m)^[ \t]*(%.*)?\n`)

// checksum identifies the version of a module. It ignores comment lines and blank lines, because the agent
// is built with copies of the modules that have no comments, and both forms must get the same checksum.
func (m module) checksum() uint32 {
	return crc32.ChecksumIEEE([]byte(commentOrBlankLines.ReplaceAllString(m.source, "")))
}
