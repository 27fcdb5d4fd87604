package main

import (
	"bufio"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"time"
)

const (
	// The workers of a pipelined client share this many connections to each node.
	sharedConnectionsPerNode = 8
	pipelinedRequestsMax     = 1 << 16
)

type response struct {
	session string
	err     error
}

func randomID() string {
	return fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64())
}

func (target Target) address(index int) string {
	return fmt.Sprint("127.0.0.1:", target.Ports[index%len(target.Ports)])
}

func shared(target Target, open func(address string) client) func(int) client {
	clients := make([]client, sharedConnectionsPerNode*len(target.Ports))
	for index := range clients {
		clients[index] = open(target.address(index))
	}
	return func(index int) client { return clients[index%len(clients)] }
}

// pooled gives each worker its own connection, which it replaces after a timeout.
func pooled(target Target, encode func(request) []byte, decode func(*bufio.Reader, request) (string, error)) func(int) client {
	return func(index int) client {
		var connection net.Conn
		var reader *bufio.Reader
		return func(r request) (session string, err error) {
			if connection == nil {
				if connection, err = net.DialTimeout("tcp", target.address(index), time.Until(r.deadline)); err != nil {
					return "", err
				}
				reader = bufio.NewReader(connection)
			}
			check(connection.SetDeadline(r.deadline))
			if _, err = connection.Write(encode(r)); err == nil {
				session, err = decode(reader, r)
			}
			if err != nil && !errors.As(err, new(rejection)) {
				connection.Close()
				connection = nil
			}
			return session, err
		}
	}
}

type queuedRequest struct {
	request
	responses chan response
}

// pipelined passes batches of requests to send. Those that time out before that are never sent.
func pipelined(send func([]queuedRequest)) client {
	queue := make(chan queuedRequest, 4096)
	go func() {
		for {
			var batch []queuedRequest
			for len(batch) == 0 || len(queue) > 0 && len(batch) < 256 {
				if next := <-queue; time.Now().Before(next.deadline) {
					batch = append(batch, next)
				}
			}
			send(batch)
		}
	}()
	return func(r request) (string, error) {
		responses := make(chan response, 1)
		queue <- queuedRequest{r, responses}
		select {
		case response := <-responses:
			return response.session, response.err
		case <-time.After(time.Until(r.deadline)):
			return "", os.ErrDeadlineExceeded
		}
	}
}
