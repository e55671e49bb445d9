package checker

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/verify/history"
)

func TestCheckServiceSince(t *testing.T) {
	for _, test := range []struct {
		name    string
		change  func(*history.History)
		wantErr string
	}{
		{"all paths work", func(*history.History) {}, ""},
		{"no confirm", func(h *history.History) { h.Publishes[1].Outcome = history.Unknown },
			"nothing is confirmed through rabbit2"},
		{"a confirm was in transit", func(h *history.History) { h.Publishes[1].At = 9 },
			"nothing is confirmed through rabbit2"},
		{"a consumer starves", func(h *history.History) { h.Deliveries[1].Path = "rabbit1" },
			"nothing is delivered through rabbit2"},
		{"a delivery was in transit", func(h *history.History) { h.Deliveries[1].ID = "old" },
			"nothing is delivered through rabbit2"},
		{"a consumer is inactive", func(h *history.History) {
			h.Workload, h.Deliveries[1].Path = "single-active-consumer", "rabbit1"
		}, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := history.History{Paths: []string{"rabbit1", "rabbit2"}}
			for _, path := range h.Paths {
				h.Publishes = append(h.Publishes,
					history.Publish{ID: path, Path: path, At: 11, Done: 12, Outcome: history.Confirmed})
				h.Deliveries = append(h.Deliveries, history.Delivery{ID: path, Path: path, At: 13})
			}
			test.change(&h)
			if err := CheckServiceSince(h, 10); test.wantErr == "" {
				assert.NoError(t, err)
			} else {
				assert.EqualError(t, err, test.wantErr)
			}
		})
	}
}
