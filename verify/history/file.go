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

	"warren/internal/atomicfile"
	"warren/topology"
)

// line is one line of a saved history. Exactly one of its pointer fields is set.
type line struct {
	// Format is set only on the first line.
	Format *topology.FormatV1 `json:"format,omitempty"`
	// Records is the number of lines that follow the first line, and is set only on the first line. It is
	// missing in files that early versions of Warren wrote.
	Records int `json:"records,omitempty"`

	History     *History     `json:"history,omitempty"`
	Fault       *FaultWindow `json:"fault,omitempty"`
	Event       *Event       `json:"event,omitempty"`
	Publish     *Publish     `json:"publish,omitempty"`
	Delivery    *Delivery    `json:"delivery,omitempty"`
	Declaration *Declaration `json:"declaration,omitempty"`
	Service     *Service     `json:"service,omitempty"`
}

// Write writes the history as JSON lines. The first line describes the run, and each further line contains
// one record.
func (h History) Write(w io.Writer) error {
	buffered := bufio.NewWriter(w)
	encoder := json.NewEncoder(buffered)
	encoder.SetEscapeHTML(false)

	first := line{Format: &topology.FormatV1{}, Records: h.recordCount(), History: &h}
	if err := encoder.Encode(first); err != nil {
		return err
	}
	for i := range h.Faults {
		if err := encoder.Encode(line{Fault: &h.Faults[i]}); err != nil {
			return err
		}
	}
	for i := range h.Events {
		if err := encoder.Encode(line{Event: &h.Events[i]}); err != nil {
			return err
		}
	}
	for i := range h.Publishes {
		if err := encoder.Encode(line{Publish: &h.Publishes[i]}); err != nil {
			return err
		}
	}
	for i := range h.Deliveries {
		if err := encoder.Encode(line{Delivery: &h.Deliveries[i]}); err != nil {
			return err
		}
	}
	for i := range h.Declarations {
		if err := encoder.Encode(line{Declaration: &h.Declarations[i]}); err != nil {
			return err
		}
	}
	for i := range h.Services {
		if err := encoder.Encode(line{Service: &h.Services[i]}); err != nil {
			return err
		}
	}
	return buffered.Flush()
}

// recordCount returns the number of lines that follow the first line.
func (h History) recordCount() int {
	return len(h.Faults) + len(h.Events) + len(h.Publishes) + len(h.Deliveries) + len(h.Declarations) +
		len(h.Services)
}

// read parses the output of Write. The first line must describe the run, but the records can be in any
// order. read fails if records are missing, because a history without its last deliveries would falsely
// show lost messages.
func read(r io.Reader) (History, error) {
	var h History
	expectedRecords := 0
	decoder := json.NewDecoder(bufio.NewReader(r))
	// A history from another version of Warren could pass only because the evidence against it was ignored.
	decoder.DisallowUnknownFields()
	for n := 1; ; n++ {
		var l line
		switch err := decoder.Decode(&l); {
		case errors.Is(err, io.EOF) && h.recordCount() < expectedRecords:
			return History{}, fmt.Errorf("the file is incomplete: it contains %d of %d records. Copy it again",
				h.recordCount(), expectedRecords)
		case errors.Is(err, io.EOF) && n > 1:
			h.sort()
			return h, nil
		case errors.Is(err, io.EOF):
			return History{}, errors.New("the file is empty, so it is not a history")
		case err != nil:
			return History{}, fmt.Errorf("record %d: %w", n, err)
		}
		if (l.History != nil) != (n == 1) {
			return History{}, fmt.Errorf("record %d: the first record, and no other, must be a \"history\"", n)
		}
		switch {
		case l.History != nil:
			h = *l.History
			expectedRecords = l.Records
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
		case l.Service != nil:
			h.Services = append(h.Services, *l.Service)
		default:
			return History{},
				fmt.Errorf("record %d is not a history, fault, event, publish, delivery, declaration or service", n)
		}
	}
}

// Save writes the history to a file, which is compressed if its name ends in ".gz". It creates missing
// directories.
func (h History) Save(path string) error {
	return h.SaveIn(filepath.Dir(path), filepath.Base(path))
}

// SaveIn is like [History.Save], for a path that is relative to dir. It follows no link out of dir.
func (h History) SaveIn(dir, name string) error {
	if err := h.save(dir, name); err != nil {
		return fmt.Errorf("cannot save history %s: %w", filepath.Join(dir, name), err)
	}
	return nil
}

func (h History) save(dir, name string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	file, err := atomicfile.New(root, name, 0o644)
	if err != nil {
		return err
	}
	defer file.Cleanup()
	write := h.Write
	if strings.HasSuffix(name, ".gz") {
		write = h.writeCompressed
	}
	if err := write(file); err != nil {
		return err
	}
	return file.Commit(name)
}

func (h History) writeCompressed(w io.Writer) error {
	z := gzip.NewWriter(w)
	writeErr := h.Write(z)
	closeErr := z.Close()
	return errors.Join(writeErr, closeErr)
}

// Load reads a history that Save wrote.
func Load(path string) (History, error) {
	f, err := os.Open(path)
	if err != nil {
		return History{}, fmt.Errorf("cannot load history: %w", err)
	}
	defer f.Close()
	var r io.Reader = f
	if strings.HasSuffix(path, ".gz") {
		if r, err = gzip.NewReader(f); err != nil {
			return History{}, fmt.Errorf("cannot load history %s: %w", path, err)
		}
	}
	h, err := read(r)
	if err != nil {
		return History{}, fmt.Errorf("cannot load history %s: %w", path, err)
	}
	return h, nil
}
