//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/florianl/go-nfqueue/v2"
)

// maxPackets is how many packets may wait: a tenth of a second of far more than a test sends.
const maxPackets = 1 << 14

// packet is one that the kernel keeps until it gets a verdict.
type packet struct {
	nfqueue.Attribute
	arrived time.Time
}

// serve hands the packets of a queue to release, one after the other, until something fails. Packets for
// which the queue has no room pass as they are.
func serve(config nfqueue.Config, release func(*nfqueue.Nfqueue, packet) error) error {
	config.MaxQueueLen = maxPackets
	config.Flags |= nfqueue.NfQaCfgFlagFailOpen
	waiting, failed := make(chan packet, maxPackets), make(chan error, 1)
	const goOn, stop = 0, 1
	take := func(a nfqueue.Attribute) int {
		waiting <- packet{a, time.Now()}
		return goOn
	}
	queue, err := bind(config, take, func(err error) int {
		if errors.Is(err, syscall.ENOBUFS) { // more came in than there was room for
			return goOn
		}
		failed <- err
		return stop
	})
	if err != nil {
		return fmt.Errorf("open queue %d: %w", config.NfQueue, err)
	}
	for {
		select {
		case p := <-waiting:
			if err := release(queue, p); err != nil {
				return fmt.Errorf("release a packet: %w", err)
			}
		case err := <-failed:
			return fmt.Errorf("receive packets: %w", err)
		}
	}
}

// bind opens a queue. It tries many times, because the library fails if a packet arrives between two of its
// settings.
func bind(
	config nfqueue.Config, take nfqueue.HookFunc, fail nfqueue.ErrorFunc,
) (queue *nfqueue.Nfqueue, err error) {
	const tries = 100
	for range tries {
		if queue, err = nfqueue.Open(&config); err != nil {
			return nil, err
		}
		if err = queue.RegisterWithErrorFunc(context.Background(), take, fail); err == nil {
			return queue, nil
		}
		err = errors.Join(err, queue.Close())
	}
	return nil, err
}
