package deadletters

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"warren/internal/english"
	"warren/internal/progress"
	"warren/internal/rabbitmq"
	"warren/operate/messages"
)

// openForAppend opens the file that deleted messages are saved in. If a killed command has left an incomplete
// line, it ends that line, so that the next message does not become a part of it.
func openForAppend(path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	if err := endLastLine(file); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

func endLastLine(file *os.File) error {
	info, err := file.Stat()
	if err != nil || info.Size() == 0 {
		return err
	}
	last := make([]byte, 1)
	if _, err := file.ReadAt(last, info.Size()-1); err != nil || last[0] == '\n' {
		return err
	}
	_, err = file.WriteString("\n")
	return err
}

// appendMessages writes the messages of a queue as JSON lines, and syncs the file to disk.
func appendMessages(file *os.File, queue rabbitmq.QueueName, batch []messages.Message) error {
	encoder := json.NewEncoder(file)
	for _, m := range batch {
		if err := encoder.Encode(m.Save(queue)); err != nil {
			return err
		}
	}
	return file.Sync()
}

// Loader adds the messages in a file that [Queue.Delete] has written to queues.
type Loader struct {
	Broker *messages.Broker
	Path   string
	// Queue, if it has a name, receives all messages. Otherwise, each message returns to the queue that it was
	// deleted from.
	Queue rabbitmq.QueueName
	// Again also adds the messages that an earlier run has added.
	Again    bool
	Progress progress.Func
}

// destination is a queue that receives messages from the file.
type destination struct {
	count   int
	bytes   int64
	receipt *messages.Receipt
}

// Load reads the file twice. It adds no message unless all of them are valid, and fit into their queues.
func (l Loader) Load(ctx context.Context) (messages.Result, error) {
	file, err := os.Open(l.Path)
	if err != nil {
		return messages.Result{}, err
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return messages.Result{}, errors.Join(fmt.Errorf("%s is not a regular file", l.Path), err)
	}
	destinations, size, err := l.check(ctx, file)
	if err != nil {
		return messages.Result{}, fmt.Errorf("nothing was loaded: %w", err)
	}

	total := messages.Result{Kept: map[string]int{}}
	// The limit excludes anything that has been appended since the check.
	err = l.readBatches(ctx, io.NewSectionReader(file, 0, size), "Loaded",
		func(queue rabbitmq.QueueName, batch []messages.Message) error {
			d, checked := destinations[queue]
			if !checked {
				return fmt.Errorf("%s has changed while it was being loaded", l.Path)
			}
			result, err := l.Broker.Add(ctx, queue, batch, d.receipt, l.Progress)
			total.Moved += result.Moved
			total.Skipped += result.Skipped
			for reason, n := range result.Kept {
				total.Kept[reason] += n
			}
			return err
		})
	return total, err
}

// check returns the queues that the file's messages go to, and the size of the file.
func (l Loader) check(
	ctx context.Context, file *os.File,
) (map[rabbitmq.QueueName]*destination, int64, error) {
	destinations := map[rabbitmq.QueueName]*destination{}
	content := sha256.New()
	err := l.readBatches(ctx, io.TeeReader(file, content), "Checked",
		func(queue rabbitmq.QueueName, batch []messages.Message) error {
			if destinations[queue] == nil {
				destinations[queue] = &destination{}
			}
			for _, m := range batch {
				destinations[queue].count++
				destinations[queue].bytes += int64(m.Size)
			}
			return nil
		})
	if err != nil {
		return nil, 0, err
	}
	size, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil, 0, err
	}

	source := fmt.Sprintf("file %x", content.Sum(nil))
	var neededBytes int64
	for name, d := range destinations {
		queue, err := l.Broker.Describe(ctx, name)
		if errors.Is(err, messages.ErrNoQueue) {
			err = fmt.Errorf("%w: declare it, or choose another queue with --queue", err)
		}
		if err != nil {
			return nil, 0, err
		}
		d.receipt = messages.NewReceipt(source, name)
		if !l.Again {
			d.receipt, err = l.Broker.OpenReceipt(ctx, source, name)
			if err != nil {
				return nil, 0, err
			}
		}
		remaining, remainingBytes := d.receipt.Remaining(d.count, d.bytes)
		if err := errors.Join(checkDestination(queue), queue.CheckCapacity(remaining, remainingBytes)); err != nil {
			return nil, 0, err
		}
		neededBytes += remainingBytes
	}
	return destinations, size, l.Broker.CheckResources(ctx, neededBytes)
}

// readBatches calls visit for each batch of consecutive messages that go to the same queue. A message's
// position is the number of its line. verb begins the progress reports.
func (l Loader) readBatches(
	ctx context.Context, file io.Reader, verb string, visit func(rabbitmq.QueueName, []messages.Message) error,
) error {
	const progressInterval = 3 * time.Second
	var (
		batch                    []messages.Saved
		queue                    rabbitmq.QueueName
		firstLine, size, visited int
		lastReport               = time.Now()
	)
	flush := func() error {
		if len(batch) == 0 {
			return nil
		}
		rebuilt, err := l.Broker.Rebuild(ctx, batch, firstLine)
		if invalid, ok := errors.AsType[messages.InvalidError](err); ok {
			return l.invalidLine(firstLine+int(invalid), err)
		}
		if err != nil {
			return err
		}
		if err := visit(queue, rebuilt); err != nil {
			return err
		}
		visited += len(batch)
		batch, size = nil, 0
		if time.Since(lastReport) >= progressInterval {
			l.Progress.Printf("%s %s.", verb, english.Plural(visited, "message"))
			lastReport = time.Now()
		}
		return context.Cause(ctx)
	}

	lines := bufio.NewScanner(file)
	lines.Buffer(nil, maxLineBytes)
	for number := 1; lines.Scan(); number++ {
		if len(bytes.TrimSpace(lines.Bytes())) == 0 {
			continue
		}
		saved, err := l.parseLine(number, lines.Bytes())
		if err != nil {
			return err
		}
		if saved.Queue != queue || number != firstLine+len(batch) || messages.IsFullBatch(len(batch), size) {
			if err := flush(); err != nil {
				return err
			}
			queue, firstLine = saved.Queue, number
		}
		batch = append(batch, saved)
		size += len(lines.Bytes())
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("reading %s: %w", l.Path, err)
	}
	return flush()
}

// maxLineBytes is enough for the largest message that RabbitMQ can accept, 512 MiB, twice in base64.
const maxLineBytes = 1400 << 20

// parseLine returns the message on a line, with Queue set to its destination.
func (l Loader) parseLine(number int, line []byte) (messages.Saved, error) {
	saved, err := messages.ParseSaved(line)
	if err != nil {
		return saved, l.invalidLine(number, err)
	}
	if l.Queue.Name != "" {
		saved.Queue = l.Queue
	}
	if saved.Queue.Name == "" {
		return saved, fmt.Errorf("line %d of %s does not record the message's queue: name it with --queue", number,
			l.Path)
	}
	return saved, nil
}

func (l Loader) invalidLine(number int, cause error) error {
	return fmt.Errorf("line %d of %s is not a saved message: %w. Correct or remove the line", number,
		l.Path, cause)
}
