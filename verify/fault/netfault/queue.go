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

// maxPackets is the capacity of the netfilter queue, in which the kernel holds packets for this program. It
// is far more than the number of packets that a test sends in a tenth of a second.
const maxPackets = 1 << 14

// packet is a packet that the kernel holds until it receives a verdict.
type packet struct {
	nfqueue.Attribute
	arrived time.Time
}

// serve passes the packets in a netfilter queue to release, one at a time, until an error occurs. release
// must give the kernel its verdict on the packet. While the queue is full, the kernel lets further packets
// through unchanged.
func serve(config nfqueue.Config, release func(*nfqueue.Nfqueue, packet) error) error {
	config.MaxQueueLen = maxPackets
	config.Flags |= nfqueue.NfQaCfgFlagFailOpen
	waiting := make(chan packet, maxPackets)
	receiveErrors := make(chan error, 1)

	// These are the return values of nfqueue's callbacks.
	const (
		keepReceiving = 0
		stopReceiving = 1
	)
	onPacket := func(a nfqueue.Attribute) int {
		waiting <- packet{a, time.Now()}
		return keepReceiving
	}
	onError := func(err error) int {
		if errors.Is(err, syscall.ENOBUFS) { // The receive buffer overflowed.
			return keepReceiving
		}
		receiveErrors <- err
		return stopReceiving
	}

	queue, err := bind(config, onPacket, onError)
	if err != nil {
		return fmt.Errorf("opening queue %d: %w", config.NfQueue, err)
	}
	for {
		select {
		case p := <-waiting:
			if err := release(queue, p); err != nil {
				return fmt.Errorf("releasing a packet: %w", err)
			}
		case err := <-receiveErrors:
			return fmt.Errorf("receiving packets: %w", err)
		}
	}
}

// bind opens a netfilter queue and registers the callbacks. It retries, because go-nfqueue fails if a
// packet arrives between two of the steps with which it configures the queue.
func bind(
	config nfqueue.Config, onPacket nfqueue.HookFunc, onError nfqueue.ErrorFunc,
) (queue *nfqueue.Nfqueue, err error) {
	const tries = 100
	for range tries {
		queue, err = nfqueue.Open(&config)
		if err != nil {
			return nil, err
		}
		err = queue.RegisterWithErrorFunc(context.Background(), onPacket, onError)
		if err == nil {
			return queue, nil
		}
		err = errors.Join(err, queue.Close())
	}
	return nil, err
}
