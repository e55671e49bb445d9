// Package erlang contains all the Erlang code that Warren runs, and so everything that depends on RabbitMQ's
// internal functions. Warren uses it only where RabbitMQ has neither an HTTP endpoint nor a command.
//
// A [Call] names a function of one of the modules. Its argument and its result are passed as JSON. The script
// loader.erl compiles the module in the node, unless the node already has that version, and makes the call.
//
// Internal functions can change in any release. [SelfTest] finds out whether the modules work with the
// RabbitMQ in an image.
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

// ListenScript listens on the TCP ports that follow -extra on the command line of erl. It is for erl's flag
// -eval, and does not need RabbitMQ.
//
//go:embed listen.erl
var ListenScript string

// Call is a call of a function in one of Warren's modules.
type Call struct {
	module   module
	function string
	argument any
	// dependencies are the other modules that the function needs.
	dependencies []module
}

// String returns the names of the module and the function, such as "warren_node:app_state".
func (c Call) String() string { return c.module.name + ":" + c.function }

// Evaluator passes a script to `rabbitmqctl eval` on its standard input, and returns what the command
// prints. RabbitMQ's wrapper script only reads that input if "eval" is its only argument.
type Evaluator func(ctx context.Context, script string) (output string, err error)

// answerPrefix begins the line in which loader.erl prints its answer, as JSON in base64.
const answerPrefix = "warren-answer:"

// Run makes the call on a running Erlang virtual machine, and decodes its result into a value unless that is
// nil. The error describes an exception of the function without the arguments that it was called with.
func (c Call) Run(ctx context.Context, evaluate Evaluator, result any) error {
	text, err := script(false, c)
	if err != nil {
		return fmt.Errorf("%s: %w", c, err)
	}
	output, err := evaluate(ctx, text)
	if err != nil {
		return fmt.Errorf("%s: %w", c, err)
	}
	_, rest, found := strings.Cut(output, answerPrefix)
	if !found {
		return fmt.Errorf("%s: rabbitmqctl has printed no answer: %.300q", c, output)
	}
	line, _, _ := strings.Cut(rest, "\n")
	var answer struct {
		Result json.RawMessage
		Error  string
	}
	err = json.NewDecoder(base64.NewDecoder(base64.StdEncoding, strings.NewReader(line))).Decode(&answer)
	if err != nil {
		return fmt.Errorf("read the answer of %s: %w", c, err)
	}
	if answer.Error != "" {
		return fmt.Errorf("%s has failed: %.2000s", c, answer.Error)
	}
	if result == nil {
		return nil
	}
	if err := json.Unmarshal(answer.Result, result); err != nil {
		return fmt.Errorf("read the result of %s: %w", c, err)
	}
	return nil
}

// StartupScript returns a script that makes some calls in the background when a node has started. A call
// that fails leaves a warning in the node's log. Write the script to a file, and add [StartupArguments] to
// the arguments of the node's virtual machine.
func StartupScript(calls ...Call) (string, error) { return script(true, calls...) }

// StartupArguments returns the arguments that make an Erlang virtual machine run the script in a file.
func StartupArguments(path string) string { return "-run file eval " + path }

// script returns loader.erl with its variable Request bound to the calls.
func script(atStartup bool, calls ...Call) (string, error) {
	modules, encodedCalls := []map[string]any{}, []map[string]any{}
	var seen []module
	for _, call := range calls {
		encodedCalls = append(encodedCalls,
			map[string]any{"module": call.module.name, "function": call.function, "argument": call.argument})
		for _, m := range append([]module{call.module}, call.dependencies...) {
			if slices.Contains(seen, m) {
				continue
			}
			seen = append(seen, m)
			modules = append(modules, map[string]any{"name": m.name, "checksum": m.checksum(), "source": m.source})
		}
	}
	request, err := json.Marshal(map[string]any{"modules": modules, "calls": encodedCalls, "startup": atStartup})
	if err != nil {
		return "", err
	}
	return `Request = "` + base64.StdEncoding.EncodeToString(request) + "\",\n" + loader, nil
}

// module is an Erlang module in one of this package's files.
type module struct{ name, source string }

var commentLines = regexp.MustCompile(`(?m)^[ \t]*(%.*)?\n`)

// checksum identifies the version of a module. It ignores comments, because the agent is built without them.
func (m module) checksum() uint32 {
	return crc32.ChecksumIEEE([]byte(commentLines.ReplaceAllString(m.source, "")))
}
