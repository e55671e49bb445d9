//go:build linux

// Command netfault delays or damages the packets of a netfilter queue, and lets them go on:
//
//	netfault 42 delay 100ms
//	netfault 42 corrupt
//
// It needs CAP_NET_ADMIN in the network namespace it runs in, where a rule sends packets to the queue
// (iptables -j NFQUEUE --queue-num 42). images/build puts it into the nettools image.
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
		return fmt.Errorf("queue: %w", err)
	}
	switch {
	case args[1] == "corrupt" && len(args) == 2:
		return corrupt(uint16(number))
	case args[1] == "delay" && len(args) == 3:
		by, err := time.ParseDuration(args[2])
		if err != nil {
			return fmt.Errorf("delay: %w", err)
		}
		return delay(uint16(number), by)
	}
	return errUsage
}

// delay lets every packet wait for the same time, so they leave in the order they came in. It needs no
// contents, and large segments need not be split for it.
func delay(number uint16, by time.Duration) error {
	config := nfqueue.Config{NfQueue: number, Copymode: nfqueue.NfQnlCopyMeta, Flags: nfqueue.NfQaCfgFlagGSO}
	return serve(config, func(queue *nfqueue.Nfqueue, p packet) error {
		time.Sleep(time.Until(p.arrived.Add(by)))
		return queue.SetVerdict(*p.PacketID, nfqueue.NfAccept)
	})
}

// corrupt flips the last bit of every packet. The kernel has computed the checksums before.
func corrupt(number uint16) error {
	config := nfqueue.Config{NfQueue: number, Copymode: nfqueue.NfQnlCopyPacket, MaxPacketLen: 1<<16 - 1}
	return serve(config, func(queue *nfqueue.Nfqueue, p packet) error {
		bytes := *p.Payload
		bytes[len(bytes)-1] ^= 1
		return queue.SetVerdictWithOption(*p.PacketID, nfqueue.NfAccept, nfqueue.WithAlteredPacket(bytes))
	})
}
