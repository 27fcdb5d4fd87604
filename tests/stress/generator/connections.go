package main

import (
	"bufio"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"time"
)

const (
	// The workers of a pipelined client share this many connections to each node.
	sharedConnectionsPerNode = 8
	pipelinedRequestsMax     = 1 << 16
)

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

// blocking runs each request in its own goroutine.
func blocking(send func(request) (string, error)) client {
	return func(r request, done func(string, error)) {
		go func() { done(send(r)) }()
	}
}

// pooled gives each worker its own connection, which it replaces after a timeout.
func pooled(target Target, encode func(request) []byte, decode func(*bufio.Reader, request) (string, error)) func(int) client {
	return func(index int) client {
		var connection net.Conn
		var reader *bufio.Reader
		// The next phase can begin before a request has noticed its timeout.
		var mutex sync.Mutex
		return blocking(func(r request) (session string, err error) {
			mutex.Lock()
			defer mutex.Unlock()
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
		})
	}
}

type queuedRequest struct {
	request
	done func(string, error)
}

// pipelined passes batches of requests to send. Those that time out before that are never sent.
//
// With a goroutine and a timer for each request, the generator would be slower than the nodes that it must overload.
func pipelined(send func([]queuedRequest)) client {
	var mutex sync.Mutex
	var queue []queuedRequest
	arrived := sync.NewCond(&mutex)
	go func() {
		for {
			mutex.Lock()
			for len(queue) == 0 {
				arrived.Wait()
			}
			count := min(len(queue), 256)
			next := queue[:count]
			queue = queue[count:]
			mutex.Unlock()
			batch := next[:0]
			now := time.Now()
			for _, queued := range next {
				if now.Before(queued.deadline) {
					batch = append(batch, queued)
				} else {
					queued.done("", os.ErrDeadlineExceeded)
				}
			}
			if len(batch) > 0 {
				send(batch)
			}
		}
	}()
	return func(r request, done func(string, error)) {
		mutex.Lock()
		defer mutex.Unlock()
		queue = append(queue, queuedRequest{r, done})
		arrived.Signal()
	}
}
