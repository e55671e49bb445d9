package compare

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// sampleDeliveries returns the deliveries of two messages. The second message is rejected and then
// dead-lettered.
func sampleDeliveries() []delivery {
	var deliveries []delivery
	for _, e := range []event{{"1", "work", "accepted"}, {"2", "work", "rejected"}, {"2", "dead", "accepted"}} {
		deliveries = append(deliveries, delivery{e, map[string]string{
			"exchange": "events", "routing key": "user.created", "body": "abc", "priority": "0",
			"header x-tenant": "int32(7)",
		}})
	}
	return deliveries
}

func TestCompare(t *testing.T) {
	// set returns a function for the disturb column below, which sets a field of the first delivery.
	set := func(field, value string) func([]delivery) []delivery {
		return func(d []delivery) []delivery {
			d[0].Fields[field] = value
			return d
		}
	}
	for _, test := range []struct {
		name               string
		disturb            func([]delivery) []delivery
		result, difference string
	}{
		{"different order", func(d []delivery) []delivery { return []delivery{d[2], d[0], d[1]} }, same, ""},
		{"duplicates", func(d []delivery) []delivery { return append(d, d...) }, same, ""},
		{"different exchange", set("exchange", ""), same, ""},
		{"a header set by the broker", set("header x-delivery-count", "1"), same, ""},
		{"nothing arrives", func([]delivery) []delivery { return nil }, lost, "message 1"},
		{"a dead-lettered message is lost", func(d []delivery) []delivery { return d[:2] }, lost,
			"message 2 (accepted in dead) is missing"},
		{"different queue", func(d []delivery) []delivery {
			d[0].Queue = "dead"
			return d
		}, lost, "message 1 (accepted in dead) is unexpected"},
		{"an additional queue", func(d []delivery) []delivery {
			return append(d, delivery{event{"1", "audit", "accepted"}, d[0].Fields})
		}, altered, "message 1 (accepted in audit) is unexpected"},
		{"different routing key", set("routing key", "work"), altered,
			"routing key is work instead of user.created"},
		{"different body", set("body", "ab"), altered, "body is ab"},
		{"different type", set("header x-tenant", "int64(7)"), altered, "header x-tenant is int64(7)"},
		{"an additional header", set("header x-shovelled", "yes"), altered, "header x-shovelled was added"},
		{"a missing property", func(d []delivery) []delivery {
			delete(d[0].Fields, "priority")
			return d
		}, altered, "priority was removed"},
		{"an altered duplicate", func(d []delivery) []delivery {
			return append(set("routing key", "work")(d), sampleDeliveries()...)
		}, altered, "routing key is work"},
	} {
		t.Run(test.name, func(t *testing.T) {
			result, differences := compare(sampleDeliveries(), test.disturb(sampleDeliveries()))
			assert.Equal(t, test.result, result)
			assert.Equal(t, test.result == same, len(differences) == 0, "%q", differences)
			assert.Contains(t, strings.Join(differences, "\n"), test.difference)
		})
	}
}

func TestTableIsWrittenAndRead(t *testing.T) {
	written := table{}
	for _, column := range columns {
		written.set("retries", column, same)
		written.set("streams", column, "refused: stream")
	}
	page, err := replaceTable("before\n"+tableBegin+tableEnd+"\nafter", written, []string{"retries", "streams"})
	require.NoError(t, err)
	assert.Regexp(t, `(?s)^before\n.*\nafter$`, page)
	read, err := parseTable(page)
	require.NoError(t, err)
	assert.Equal(t, written, read)

	_, err = parseTable(strings.Replace(page, "| same ", "", 1))
	assert.ErrorContains(t, err, `the row "retries" has`)
	_, err = parseTable("no table")
	assert.ErrorContains(t, err, "the page must contain")
}

// docs/message-safety.md must list every message field that a Warren command may change. README.md must
// explain every "refused: REASON" that appears in its table of results.
func TestDocumentation(t *testing.T) {
	manual, err := os.ReadFile("../../docs/message-safety.md")
	require.NoError(t, err)
	for _, field := range permittedDifferences {
		assert.Contains(t, string(manual), strings.TrimPrefix(field, "header "),
			"the manual must list every permitted difference")
	}
	page, err := os.ReadFile(docsPath)
	require.NoError(t, err)
	documented, err := parseTable(string(page))
	require.NoError(t, err)
	require.NotEmpty(t, documented)
	for row, cells := range documented {
		for _, column := range columns {
			cell := cells[column]
			assert.Regexp(t, `^(same|-|refused: .+)$`, cell, "%s, %s", row, column)
			reason, isRefusal := strings.CutPrefix(cell, "refused: ")
			if isRefusal {
				assert.Contains(t, string(page), "- **"+reason+"**", "the page must explain every refusal")
			}
		}
	}
}
