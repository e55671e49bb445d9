package history

import (
	"bufio"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
)

// line is one line of a saved history: exactly one of its records is set.
type line struct {
	// Records is on the first line, and says how many lines follow. Early versions did not write it.
	Records int `json:"records,omitempty"`

	History     *History     `json:"history,omitempty"`
	Fault       *FaultWindow `json:"fault,omitempty"`
	Event       *Event       `json:"event,omitempty"`
	Publish     *Publish     `json:"publish,omitempty"`
	Delivery    *Delivery    `json:"delivery,omitempty"`
	Declaration *Declaration `json:"declaration,omitempty"`
}

// Write writes the history as JSON lines. The first line describes the whole, every other is one record.
func (h History) Write(w io.Writer) error {
	buffered := bufio.NewWriter(w)
	lines := json.NewEncoder(buffered)
	lines.SetEscapeHTML(false)
	write := func(l line) error { return lines.Encode(l) }

	err := write(line{Records: h.records(), History: &h})
	for i := 0; err == nil && i < len(h.Faults); i++ {
		err = write(line{Fault: &h.Faults[i]})
	}
	for i := 0; err == nil && i < len(h.Events); i++ {
		err = write(line{Event: &h.Events[i]})
	}
	for i := 0; err == nil && i < len(h.Publishes); i++ {
		err = write(line{Publish: &h.Publishes[i]})
	}
	for i := 0; err == nil && i < len(h.Deliveries); i++ {
		err = write(line{Delivery: &h.Deliveries[i]})
	}
	for i := 0; err == nil && i < len(h.Declarations); i++ {
		err = write(line{Declaration: &h.Declarations[i]})
	}
	return errors.Join(err, buffered.Flush())
}

// records counts the lines that follow the first.
func (h History) records() int {
	return len(h.Faults) + len(h.Events) + len(h.Publishes) + len(h.Deliveries) + len(h.Declarations)
}

// read reads what Write wrote. Records may be in any order; the first line must describe the history. If
// records are missing, Read fails: without its last deliveries, a history would show a loss.
func read(r io.Reader) (History, error) {
	var h History
	written := 0
	lines := json.NewDecoder(bufio.NewReader(r))
	for n := 1; ; n++ {
		var l line
		switch err := lines.Decode(&l); {
		case errors.Is(err, io.EOF) && h.records() < written:
			return History{}, fmt.Errorf("the file is incomplete: it has %d of %d records. Copy it again",
				h.records(), written)
		case errors.Is(err, io.EOF) && n > 1:
			h.sort()
			return h, nil
		case errors.Is(err, io.EOF):
			return History{}, errors.New("the file is empty: not a history")
		case err != nil:
			return History{}, fmt.Errorf("record %d: %w", n, err)
		}
		if (l.History != nil) != (n == 1) {
			return History{}, fmt.Errorf("record %d: the first record, and no other, must be a \"history\"", n)
		}
		switch {
		case l.History != nil:
			h, written = *l.History, l.Records
		case l.Fault != nil:
			h.Faults = append(h.Faults, *l.Fault)
		case l.Event != nil:
			h.Events = append(h.Events, *l.Event)
		case l.Publish != nil:
			h.Publishes = append(h.Publishes, *l.Publish)
		case l.Delivery != nil:
			h.Deliveries = append(h.Deliveries, *l.Delivery)
		case l.Declaration != nil:
			h.Declarations = append(h.Declarations, *l.Declaration)
		default:
			return History{}, fmt.Errorf("record %d is none of history, fault, event, publish, delivery and "+
				"declaration", n)
		}
	}
}

// Save writes the history to a file, and compresses it when the name ends in ".gz". Missing folders are made.
func (h History) Save(path string) (err error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("save history: %w", err)
	}
	f, err := os.Create(path)
	if err != nil {
		return fmt.Errorf("save history: %w", err)
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			err = fmt.Errorf("save history %s: %w", path, err)
		}
	}()
	if !strings.HasSuffix(path, ".gz") {
		return h.Write(f)
	}
	z := gzip.NewWriter(f)
	return errors.Join(h.Write(z), z.Close())
}

// Load reads a history that Save wrote.
func Load(path string) (History, error) {
	f, err := os.Open(path)
	if err != nil {
		return History{}, fmt.Errorf("load history: %w", err)
	}
	defer f.Close()
	var r io.Reader = f
	if strings.HasSuffix(path, ".gz") {
		if r, err = gzip.NewReader(f); err != nil {
			return History{}, fmt.Errorf("load history %s: %w", path, err)
		}
	}
	h, err := read(r)
	if err != nil {
		return History{}, fmt.Errorf("load history %s: %w", path, err)
	}
	return h, nil
}
