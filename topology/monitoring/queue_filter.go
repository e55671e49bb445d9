package monitoring

import (
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	"warren/topology"
)

// queueFilter returns a regular expression with which a node can omit most queues that do not match the
// patterns. It is empty if the node has to report all queues.
//
// RabbitMQ silently omits a queue if matching its name takes more than 2,000 steps, which happens with twenty
// patterns such as ".*\.dead" and a name of 100 bytes. The filter therefore only searches for fixed texts.
func queueFilter(patterns []string) string {
	var texts []string
	for _, pattern := range patterns {
		parsed, err := syntax.Parse(pattern, syntax.Perl)
		if err != nil {
			return ""
		}
		required := requiredTexts(parsed)
		if required == nil {
			return ""
		}
		for _, text := range required {
			texts = append(texts, regexp.QuoteMeta(text))
		}
	}
	filter := strings.Join(texts, "|")
	if len(filter) > topology.MaxQueuePattern {
		return ""
	}
	return filter
}

// requiredTexts returns texts of which every match contains at least one, or nil if it finds none.
func requiredTexts(re *syntax.Regexp) (texts []string) {
	switch re.Op {
	case syntax.OpLiteral:
		if re.Flags&syntax.FoldCase == 0 {
			return []string{string(re.Rune)}
		}
	case syntax.OpCapture, syntax.OpPlus:
		return requiredTexts(re.Sub[0])
	case syntax.OpConcat:
		// Any part will do, but longer texts match fewer queues.
		for _, part := range re.Sub {
			if required := requiredTexts(part); shortest(required) > shortest(texts) {
				texts = required
			}
		}
	case syntax.OpAlternate:
		for _, alternative := range re.Sub {
			required := requiredTexts(alternative)
			if required == nil {
				return nil
			}
			texts = append(texts, required...)
		}
	}
	return texts
}

// shortest returns the length of the shortest text, or 0 if there is none.
func shortest(texts []string) int {
	if len(texts) == 0 {
		return 0
	}
	return len(slices.MinFunc(texts, func(a, b string) int { return len(a) - len(b) }))
}
