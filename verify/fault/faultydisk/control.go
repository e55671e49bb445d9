//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"

	"warren/verify/fault/disk"
)

// Listen accepts commands for a disk on a Unix socket until the returned listener is closed.
func Listen(ctx context.Context, d *disk.Disk, socket string) (net.Listener, error) {
	if err := os.Remove(socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(socket, 0o600); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	go func() {
		for {
			connection, err := listener.Accept()
			if err != nil {
				return
			}
			go serveConnection(d, connection)
		}
	}()
	return listener, nil
}

// serveConnection executes the commands that arrive on one connection, and responds to each with a report.
func serveConnection(d *disk.Disk, connection net.Conn) {
	defer connection.Close()
	decoder := json.NewDecoder(connection)
	encoder := json.NewEncoder(connection)
	for {
		var cmd disk.Command
		if err := decoder.Decode(&cmd); err != nil {
			return
		}
		report := d.Execute(cmd)
		if err := encoder.Encode(report); err != nil {
			return
		}
	}
}

// Send sends a command over a socket and returns the disk's report.
func Send(ctx context.Context, socket string, cmd disk.Command) (disk.Report, error) {
	var r disk.Report
	connection, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return r, err
	}
	defer connection.Close()
	stopClosing := context.AfterFunc(ctx, func() { connection.Close() })
	defer stopClosing()

	if err := json.NewEncoder(connection).Encode(cmd); err != nil {
		return r, err
	}
	err = json.NewDecoder(connection).Decode(&r)
	return r, err
}
