//go:build linux

// Command netfault delays or corrupts the packets in a netfilter queue, and then forwards them:
//
//	netfault 42 delay 100ms
//	netfault 42 corrupt
//
// It needs CAP_NET_ADMIN in its network namespace, and a rule that sends packets to the queue (iptables -j
// NFQUEUE --queue-num 42). images/build adds it to the nettools image.
package main

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/florianl/go-nfqueue/v2"
)

var errUsage = errors.New("usage: netfault QUEUE delay DURATION, or netfault QUEUE corrupt")

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "netfault:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 2 {
		return errUsage
	}
	number, err := strconv.ParseUint(args[0], 10, 16)
	if err != nil {
		return fmt.Errorf("parsing the queue number: %w", err)
	}
	switch {
	case args[1] == "corrupt" && len(args) == 2:
		return corrupt(uint16(number))
	case args[1] == "delay" && len(args) == 3:
		duration, err := time.ParseDuration(args[2])
		if err != nil {
			return fmt.Errorf("parsing the delay: %w", err)
		}
		return delay(uint16(number), duration)
	}
	return errUsage
}

// delay holds every packet for the same duration, which preserves their order. It does not need the
// packets' contents, so it requests only their metadata. It also sets the GSO flag, which saves the kernel
// from splitting large segments before it queues them.
func delay(queueNumber uint16, duration time.Duration) error {
	config := nfqueue.Config{NfQueue: queueNumber, Copymode: nfqueue.NfQnlCopyMeta,
		Flags: nfqueue.NfQaCfgFlagGSO}
	return serve(config, func(queue *nfqueue.Nfqueue, p packet) error {
		time.Sleep(time.Until(p.arrived.Add(duration)))
		return queue.SetVerdict(*p.PacketID, nfqueue.NfAccept)
	})
}

// corrupt flips the last bit of every packet, after the kernel has computed the checksums.
func corrupt(queueNumber uint16) error {
	config := nfqueue.Config{NfQueue: queueNumber, Copymode: nfqueue.NfQnlCopyPacket, MaxPacketLen: 1<<16 - 1}
	return serve(config, func(queue *nfqueue.Nfqueue, p packet) error {
		bytes := *p.Payload
		bytes[len(bytes)-1] ^= 1
		return queue.SetVerdictWithOption(*p.PacketID, nfqueue.NfAccept, nfqueue.WithAlteredPacket(bytes))
	})
}
