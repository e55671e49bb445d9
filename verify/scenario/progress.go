package scenario

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"warren/verify/history"
	"warren/verify/report"
)

// Progress is a snapshot of a running scenario.
type Progress struct {
	Scenario, Phase string
	Elapsed         time.Duration
	// PhaseChanged is true if the phase has just started.
	PhaseChanged bool
	Counts       history.Counts
}

// tickInterval is how often progress is reported between phase changes.
const tickInterval = 250 * time.Millisecond

// reportProgress passes a snapshot to the Progress callback, if there is one.
func (e *execution) reportProgress(phaseChanged bool) {
	if e.Progress == nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.Progress(Progress{Scenario: e.scenario.Name, Phase: e.currentPhase, Elapsed: e.recorder.Now(),
		PhaseChanged: phaseChanged, Counts: e.recorder.Counts()})
}

// startProgressTicker reports progress periodically until the returned function is called.
func (e *execution) startProgressTicker() (stop func()) {
	done := make(chan struct{})
	var ticking sync.WaitGroup
	ticking.Go(func() {
		ticker := time.NewTicker(tickInterval)
		defer ticker.Stop()
		for {
			select {
			case <-done:
				return
			case <-ticker.C:
				e.reportProgress(false)
			}
		}
	})
	return func() {
		close(done)
		ticking.Wait()
	}
}

// Printer shows the progress of a run. On a terminal, it updates a single status line. Otherwise, it prints
// one line for each phase.
type Printer struct {
	out           io.Writer
	isTerminal    bool
	scenarioCount int

	number   int // the number of the current scenario, starting at 1
	scenario string
	samples  []confirmSample
	// width is the length of the current status line, which the next line must overwrite.
	width int
}

// confirmSample is the number of confirms at a point in time. Samples are used to compute the confirm rate.
type confirmSample struct {
	at        time.Duration
	confirmed int
}

// NewPrinter returns a Printer for a run with the given total number of scenarios. Pass 0 if the total is
// not known.
func NewPrinter(out io.Writer, isTerminal bool, total int) *Printer {
	return &Printer{out: out, isTerminal: isTerminal, scenarioCount: total}
}

// Show displays a progress update.
func (p *Printer) Show(update Progress) {
	if update.Scenario != p.scenario || p.number == 0 {
		p.number++
		p.scenario = update.Scenario
		p.samples = nil
	}
	p.samples = append(p.samples, confirmSample{update.Elapsed, update.Counts.Confirmed})
	// Keep only the samples of the last second, but at least two, so that a rate can be computed.
	for len(p.samples) > 2 && update.Elapsed-p.samples[0].at > time.Second {
		p.samples = p.samples[1:]
	}
	line := fmt.Sprintf("%s %s: %s, %.0f s", p.position(), update.Scenario, update.Phase,
		update.Elapsed.Seconds())
	if update.Counts.Attempted > 0 {
		line += fmt.Sprintf(", %.0f confirmed/s, %d unconfirmed", p.rate(), update.Counts.Pending)
	}
	switch {
	case p.isTerminal:
		padding := strings.Repeat(" ", max(0, p.width-len(line)))
		p.width = len(line)
		fmt.Fprintf(p.out, "\r%s%s", line, padding)
	case update.PhaseChanged:
		fmt.Fprintln(p.out, line)
	}
}

// Done prints the outcome of a scenario on a line of its own.
func (p *Printer) Done(result report.Scenario) {
	if p.isTerminal {
		fmt.Fprintf(p.out, "\r%s\r", strings.Repeat(" ", p.width))
		p.width = 0
	}
	if result.Name != p.scenario { // The scenario was skipped, so Show was never called for it.
		p.number++
		p.scenario = result.Name
	}
	fmt.Fprintf(p.out, "%s %s: %s%s\n", p.position(), result.Name, strings.ToUpper(string(result.Status())),
		result.Summary())
}

// position formats the number of the current scenario, and the total if it is known.
func (p *Printer) position() string {
	if p.scenarioCount == 0 {
		return fmt.Sprintf("[%d]", p.number)
	}
	return fmt.Sprintf("[%d/%d]", p.number, p.scenarioCount)
}

// rate returns the number of confirms per second over the last second.
func (p *Printer) rate() float64 {
	first, last := p.samples[0], p.samples[len(p.samples)-1]
	if last.at == first.at {
		return 0
	}
	return float64(last.confirmed-first.confirmed) / (last.at - first.at).Seconds()
}
