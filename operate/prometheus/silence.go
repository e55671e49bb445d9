package prometheus

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"warren/topology"
)

// Alertmanagers is a client of a stack's own Alertmanagers. It uses version 2 of their API.
type Alertmanagers struct{ servers []server }

// AlertmanagersOf returns a client for the Alertmanagers of a stack, or [ErrOff] if it has none.
func AlertmanagersOf(outputs topology.Outputs) (*Alertmanagers, error) {
	servers, err := ownServers(outputs, "Alertmanager", func(m topology.MonitorOutput) string {
		return m.AlertmanagerURL
	})
	if err != nil {
		return nil, err
	}
	return &Alertmanagers{servers}, nil
}

// Matcher selects the alerts that have a label whose value matches a regular expression as a whole.
type Matcher struct {
	Label, Pattern string
}

// silenceAuthor identifies Warren's silences, together with their comments.
const silenceAuthor = "warren"

// Silence keeps notifications about the alerts that match any of the matchers from being sent until a time.
// The comment identifies the silences in the other methods.
//
// The Alertmanagers would copy silences to each other, but the host of one may be about to be switched off.
// So each of them gets its own.
func (a *Alertmanagers) Silence(ctx context.Context, comment string, until time.Time, anyOf []Matcher) error {
	_, err := askAll(ctx, a.servers, func(ctx context.Context, s server) (struct{}, error) {
		for _, m := range anyOf {
			silence := map[string]any{
				"matchers": []map[string]any{{"name": m.Label, "value": m.Pattern, "isRegex": true}},
				// Alertmanager moves a start in the past to its own present, so clocks need not agree.
				"startsAt": time.Now().Add(-time.Hour), "endsAt": until, "createdBy": silenceAuthor, "comment": comment,
			}
			if err := s.call(ctx, http.MethodPost, "silences", silence, nil); err != nil {
				return struct{}{}, err
			}
		}
		return struct{}{}, nil
	})
	return err
}

// Silenced returns the names of the firing alerts that the silences with one of some comments hold back.
func (a *Alertmanagers) Silenced(ctx context.Context, comments []string) ([]string, error) {
	answers, err := askAll(ctx, a.servers, func(ctx context.Context, s server) ([]string, error) {
		ids, err := s.silences(ctx, comments)
		if err != nil {
			return nil, err
		}
		var alerts []struct {
			Labels map[string]string
			Status struct{ SilencedBy []string }
		}
		if err := s.call(ctx, http.MethodGet, "alerts", nil, &alerts); err != nil {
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
	names := slices.Concat(answers...)
	slices.Sort(names)
	return slices.Compact(names), err
}

// Unsilence ends the silences with one of some comments.
func (a *Alertmanagers) Unsilence(ctx context.Context, comments []string) error {
	_, err := askAll(ctx, a.servers, func(ctx context.Context, s server) (struct{}, error) {
		ids, err := s.silences(ctx, comments)
		if err != nil {
			return struct{}{}, err
		}
		for _, id := range ids {
			if err := s.call(ctx, http.MethodDelete, "silence/"+id, nil, nil); err != nil {
				return struct{}{}, err
			}
		}
		return struct{}{}, nil
	})
	return err
}

// silences returns the IDs of Warren's silences that have one of some comments and have not expired.
func (s server) silences(ctx context.Context, comments []string) ([]string, error) {
	var all []struct {
		ID, CreatedBy, Comment string
		Status                 struct{ State string }
	}
	if err := s.call(ctx, http.MethodGet, "silences", nil, &all); err != nil {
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

// call sends a request to an Alertmanager. The body and the result are JSON, and either may be nil.
func (s server) call(ctx context.Context, method, path string, body, result any) error {
	var encoded bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&encoded).Encode(body); err != nil {
			return err
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, s.URL("/api/v2/"+path, nil).String(), &encoded)
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, answer, err := s.Do(ctx, request) //nolint:bodyclose // Do has read and closed it.
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %.200s", method, path, response.Status, answer)
	}
	if result == nil {
		return nil
	}
	return json.Unmarshal(answer, result)
}
