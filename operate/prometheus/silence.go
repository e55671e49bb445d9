package prometheus

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"warren/topology"
)

// Alertmanagers is a client of a stack's own Alertmanagers. It uses version 2 of their API.
type Alertmanagers struct{ servers []server }

// AlertmanagersOf returns a client for the Alertmanagers of a stack, or [ErrNoMonitoring] if it has none.
func AlertmanagersOf(outputs topology.Outputs) (*Alertmanagers, error) {
	servers, err := ownServers(outputs, "Alertmanager", func(m topology.MonitorOutput) string {
		return m.AlertmanagerURL
	})
	if err != nil {
		return nil, err
	}
	return &Alertmanagers{servers}, nil
}

// Matcher selects the alerts whose Label has a value that fully matches the regular expression Pattern.
type Matcher struct {
	Label, Pattern string
}

// silenceAuthor is the author of Warren's silences. The author and the comment together identify a silence.
const silenceAuthor = "warren"

// Silence suppresses notifications for the alerts that match any of the matchers, until the given time. It
// creates one silence per matcher. Pass the same comment to the other methods to refer to these silences.
//
// The silences are created on every Alertmanager. The Alertmanagers do replicate silences to each other,
// but a host may be switched off before its Alertmanager has passed them on.
func (a *Alertmanagers) Silence(ctx context.Context, comment string, until time.Time, anyOf []Matcher) error {
	_, err := queryAll(ctx, a.servers, func(ctx context.Context, s server) (struct{}, error) {
		for _, m := range anyOf {
			silence := map[string]any{
				"matchers": []map[string]any{{"name": m.Label, "value": m.Pattern, "isRegex": true}},
				// The start time is an hour in the past, so that the silence takes effect at once even if the clocks
				// differ. Alertmanager replaces a start time in the past with its current time.
				"startsAt": time.Now().Add(-time.Hour), "endsAt": until, "createdBy": silenceAuthor, "comment": comment,
			}
			if err := s.call(ctx, http.MethodPost, "/api/v2/silences", silence, nil); err != nil {
				return struct{}{}, err
			}
		}
		return struct{}{}, nil
	})
	return err
}

// SilencedAlerts returns the names of the firing alerts that are suppressed by a silence with one of the
// comments.
func (a *Alertmanagers) SilencedAlerts(ctx context.Context, comments []string) ([]string, error) {
	results, err := queryAll(ctx, a.servers, func(ctx context.Context, s server) ([]string, error) {
		ids, err := s.silenceIDs(ctx, comments)
		if err != nil {
			return nil, err
		}
		var alerts []struct {
			Labels map[string]string
			Status struct{ SilencedBy []string }
		}
		if err := s.call(ctx, http.MethodGet, "/api/v2/alerts", nil, &alerts); err != nil {
			return nil, err
		}
		var names []string
		for _, alert := range alerts {
			if slices.ContainsFunc(alert.Status.SilencedBy, func(id string) bool { return slices.Contains(ids, id) }) {
				names = append(names, alert.Labels["alertname"])
			}
		}
		return names, nil
	})
	names := slices.Concat(results...)
	slices.Sort(names)
	return slices.Compact(names), err
}

// Unsilence expires the silences that have one of the comments.
func (a *Alertmanagers) Unsilence(ctx context.Context, comments []string) error {
	_, err := queryAll(ctx, a.servers, func(ctx context.Context, s server) (struct{}, error) {
		ids, err := s.silenceIDs(ctx, comments)
		if err != nil {
			return struct{}{}, err
		}
		for _, id := range ids {
			if err := s.call(ctx, http.MethodDelete, "/api/v2/silence/"+id, nil, nil); err != nil {
				return struct{}{}, err
			}
		}
		return struct{}{}, nil
	})
	return err
}

// silenceIDs returns the IDs of Warren's unexpired silences that have one of the comments.
func (s server) silenceIDs(ctx context.Context, comments []string) ([]string, error) {
	var all []struct {
		ID, CreatedBy, Comment string
		Status                 struct{ State string }
	}
	if err := s.call(ctx, http.MethodGet, "/api/v2/silences", nil, &all); err != nil {
		return nil, err
	}
	var ids []string
	for _, silence := range all {
		ours := silence.CreatedBy == silenceAuthor && slices.Contains(comments, silence.Comment)
		if ours && silence.Status.State != "expired" {
			ids = append(ids, silence.ID)
		}
	}
	return ids, nil
}

// call sends a request to a path, which may include a query. The body and the result are JSON, and either
// may be nil.
func (s server) call(ctx context.Context, method, path string, body, result any) error {
	var encoded bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&encoded).Encode(body); err != nil {
			return err
		}
	}
	path, query, _ := strings.Cut(path, "?")
	address := s.URL(path, nil)
	address.RawQuery = query
	request, err := http.NewRequestWithContext(ctx, method, address.String(), &encoded)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, responseBody, err := s.Do(ctx, request) //nolint:bodyclose // Do has read and closed it.
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %.200s", method, path, response.Status, responseBody)
	}
	if result == nil {
		return nil
	}
	return json.Unmarshal(responseBody, result)
}
