package rabbitmq

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheckAMQP(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	answers := make(chan string, 1)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_, _ = conn.Read(make([]byte, len(protocolHeader)))
			_, _ = conn.Write([]byte(<-answers))
			_ = conn.Close()
		}
	}()
	address := listener.Addr().String()
	dial := new(net.Dialer).DialContext

	// This is the start of a method frame on channel 0, with which a broker responds.
	answers <- "\x01\x00\x00"
	require.NoError(t, CheckAMQP(t.Context(), dial, address))
	answers <- protocolHeader // This is how a server rejects the protocol version.
	require.ErrorContains(t, CheckAMQP(t.Context(), dial, address), "does not speak AMQP")
	answers <- "" // This is a published port with no broker behind it.
	require.ErrorContains(t, CheckAMQP(t.Context(), dial, address), "does not answer an AMQP client")
	require.NoError(t, listener.Close())
	require.ErrorContains(t, CheckAMQP(t.Context(), dial, address), "refused")
}
