package definitions

import (
	"bytes"
	"fmt"
	"io"
	"os"

	"go.yaml.in/yaml/v3"
)

// These are the limits of one definitions file. An export of 100,000 queues with a binding each is within
// them.
const (
	// maxFileSize limits the file in bytes, and also the text in it once its aliases have been expanded.
	maxFileSize = 32 << 20
	// maxValues limits the number of keys and values once the aliases have been expanded.
	maxValues = 4_000_000
	// maxDepth limits the nesting of lists and maps.
	maxDepth = 64
)

// ReadFile returns the contents of a definitions file, like [ReadAll].
func ReadFile(name string) ([]byte, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return ReadAll(file)
}

// ReadAll returns the contents of a definitions file. Of a file that is too large, it only reads enough for
// the parser to refuse it.
func ReadAll(file io.Reader) ([]byte, error) { return io.ReadAll(io.LimitReader(file, maxFileSize+1)) }

// An excess is a limit that a file exceeds.
type excess struct {
	line            int
	problem, remedy string
}

const splitRemedy = "split it into several files"

// excessOfText checks the limits that must hold before a file is parsed.
func excessOfText(text []byte) *excess {
	switch {
	case len(text) > maxFileSize:
		return &excess{1, fmt.Sprintf("is larger than %d MiB", maxFileSize>>20), splitRemedy}
	case bytes.Count(text, []byte(","))+bytes.Count(text, []byte("\n")) > maxValues:
		return &excess{1, fmt.Sprintf("has more than %d values", maxValues), splitRemedy}
	}
	return nil
}

// expansion adds up what a document contains once its aliases have been expanded, without expanding them.
type expansion struct{ values, bytes int }

// add adds a node and its children, and stops at the first limit that they exceed.
func (e *expansion) add(node *yaml.Node, depth int) *excess {
	const aliasRemedy = "remove any aliases that refer to themselves or to other aliases"
	e.values++
	e.bytes += len(node.Value)
	switch {
	case depth > maxDepth:
		return &excess{node.Line, fmt.Sprintf("is nested more than %d levels deep", maxDepth), aliasRemedy}
	case e.values > maxValues, e.bytes > maxFileSize:
		return &excess{node.Line, fmt.Sprintf("expands to more than %d values or %d MiB", maxValues,
			maxFileSize>>20), aliasRemedy + ", or " + splitRemedy}
	case node.Kind == yaml.AliasNode:
		return e.add(node.Alias, depth+1)
	}
	for _, child := range node.Content {
		if exceeded := e.add(child, depth+1); exceeded != nil {
			return exceeded
		}
	}
	return nil
}

// accepts reports an excess as a problem, and returns whether there is none.
func (p *parser) accepts(source Source, exceeded *excess) bool {
	if exceeded != nil {
		p.addProblem(Position{File: source.Name, Line: exceeded.line}, "the file", exceeded.problem,
			exceeded.remedy)
	}
	return exceeded == nil
}
