package traffic

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"warren/clients"
)

func TestProducerSummaryAddsUp(t *testing.T) {
	s := &Summary{}
	// Add 100 confirmed messages, with latencies from 1 ms to 100 ms, and one nacked message.
	for i := range 100 {
		s.add(nil, time.Duration(i+1)*time.Millisecond)
	}
	s.add(clients.ErrNacked, 0)
	// Of 110 requested messages, 101 were published.
	s.finalize(110, clients.ProducerStats{Accepted: 101, Confirmed: 100, Nacked: 1})
	require.EqualValues(t, 9, s.NotPublished)
	require.Equal(t, s.Requested,
		s.Confirmed+s.Returned+s.Nacked+s.ChannelExceptions+s.Unconfirmed+s.NotPublished)
	require.Equal(t, 50*time.Millisecond, s.Latency.Median)
	require.Equal(t, 100*time.Millisecond, s.Latency.Max)
	require.ErrorIs(t, s.Err(), clients.ErrNacked)
	require.ErrorContains(t, s.Err(), "10 of 110 messages were not confirmed")

	s = &Summary{}
	s.finalize(2, clients.ProducerStats{Accepted: 1, Confirmed: 1})
	require.ErrorContains(t, s.Err(), "interrupted: 1 of 2")
	// Requesting 0 messages means that their number is unlimited.
	s = &Summary{}
	s.finalize(0, clients.ProducerStats{Accepted: 5, Confirmed: 5})
	require.NoError(t, s.Err(), "an interrupt is the normal end of an unlimited run")
}

// The producer counts a message as unconfirmed even if it never had a connection to send it on.
func TestAMessageThatWasNeverSentIsNotUnconfirmed(t *testing.T) {
	s := &Summary{}
	s.add(&clients.PublishError{Err: clients.ErrUnconfirmed, Attempts: 1, Unknown: true}, 0)
	s.add(&clients.PublishError{Err: clients.ErrUnconfirmed}, 0)
	s.add(&clients.PublishError{Err: clients.ErrUnconfirmed}, 0)
	s.finalize(3, clients.ProducerStats{Accepted: 3, Unconfirmed: 3})
	require.EqualValues(t, 1, s.Accepted)
	require.EqualValues(t, 1, s.Unconfirmed)
	require.EqualValues(t, 2, s.NotPublished)
	require.ErrorContains(t, s.Err(), "3 of 3 messages were not confirmed")
}
