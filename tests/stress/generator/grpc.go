package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"iter"
	"net/http"
	"os"
	"regexp"
	"slices"
	"sync"
)

// The fields of PipelineCall.
var callFields = map[string]int{"Create": 3, "Get": 4, "Update": 5, "Revoke": 7}
var reasonPattern = regexp.MustCompile(`[A-Z_]{6,}`)

// grpcClients sends unary requests if it is pooled. Otherwise it uses Pipeline streams, and ignores their congestion signal.
func grpcClients(target Target) func(int) client {
	cart := field(1, field(1, []byte("cart")), field(2, field(1, make([]byte, target.ValueBytes))))
	encode := func(r request) []byte {
		namespace := field(1, []byte("shop"))
		switch r.operation {
		case "login":
			return slices.Concat(namespace, field(5, cart, field(5, field(1, []byte(r.session)))))
		case "anonymous":
			lifetime := lifetimeSeconds(r) * 1000
			return slices.Concat(namespace, number(3, lifetime), number(4, lifetime), field(5, cart))
		case "logout":
			return slices.Concat(namespace, field(2, []byte(r.session)), field(3, []byte("logout")))
		case "update":
			return slices.Concat(namespace, field(2, []byte(r.session)), field(3, cart))
		}
		return slices.Concat(namespace, field(2, []byte(r.session)))
	}
	return shared(target, func(address string) client {
		transport := &http.Transport{TLSClientConfig: loadTLS(target.Certificates), ForceAttemptHTTP2: true, MaxConnsPerHost: 1}
		if target.Pipelined {
			return openPipeline(transport, address, encode)
		}
		return blocking(func(r request) (string, error) {
			ctx, cancel := context.WithDeadline(context.Background(), r.deadline)
			defer cancel()
			post := newCall(ctx, address, methods[r.operation], bytes.NewReader(frame(encode(r))))
			post.Header.Set("Grpc-Timeout", fmt.Sprint(r.remainingMillis(), "m"))
			response, err := transport.RoundTrip(post)
			if err != nil {
				return "", err
			}
			defer response.Body.Close()
			body, err := io.ReadAll(response.Body)
			if err != nil {
				return "", err
			}
			if len(body) == 0 {
				details, _ := base64.RawStdEncoding.DecodeString(response.Header.Get("Grpc-Status-Details-Bin"))
				return "", rejection(reasonPattern.Find(details))
			}
			return string(find(body[5:], 1)), nil
		})
	})
}

func openPipeline(transport *http.Transport, address string, encode func(request) []byte) client {
	reader, writer := io.Pipe()
	stream, err := transport.RoundTrip(newCall(context.Background(), address, "Pipeline", reader))
	check(err)
	var waiting sync.Map
	go func() {
		for {
			var prefix [5]byte
			_, err := io.ReadFull(stream.Body, prefix[:])
			check(err)
			message := make([]byte, binary.BigEndian.Uint32(prefix[1:]))
			_, err = io.ReadFull(stream.Body, message)
			check(err)
			for encoded := range fields(message, 1) {
				id, _ := binary.Uvarint(find(encoded, 1))
				done, _ := waiting.LoadAndDelete(int(id))
				var err error
				if failure := find(encoded, 8); failure != nil {
					err = rejection(find(failure, 3))
				}
				done.(func(string, error))(string(find(encoded, 2, 1)), err)
			}
		}
	}()
	id := 0
	return pipelined(func(batch []queuedRequest) {
		var calls []byte
		for _, queued := range batch {
			id++
			waiting.Store(id, queued.done)
			call := field(callFields[methods[queued.operation]], encode(queued.request))
			calls = append(calls, field(1, number(1, id), number(2, queued.remainingMillis()), call)...)
		}
		_, err := writer.Write(frame(calls))
		check(err)
	})
}

func newCall(ctx context.Context, address, method string, body io.Reader) *http.Request {
	post, err := http.NewRequestWithContext(ctx, "POST", "https://"+address+servicePath+method, body)
	check(err)
	post.Header.Set("Content-Type", "application/grpc")
	return post
}

func loadTLS(directory string) *tls.Config {
	certificate, err := tls.LoadX509KeyPair(directory+"/client.pem", directory+"/client.key")
	check(err)
	authority, err := os.ReadFile(directory + "/ca.pem")
	check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	return &tls.Config{Certificates: []tls.Certificate{certificate}, RootCAs: roots}
}

func frame(message []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
}

func number(tag, value int) []byte {
	return binary.AppendUvarint([]byte{byte(tag << 3)}, uint64(value))
}

func field(tag int, parts ...[]byte) []byte {
	content := slices.Concat(parts...)
	return append(binary.AppendUvarint([]byte{byte(tag<<3 | 2)}, uint64(len(content))), content...)
}

// fields yields the encoded values of one field. These messages have no fixed-width fields.
func fields(message []byte, tag int) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for len(message) > 0 {
			key, start := binary.Uvarint(message)
			value, length := binary.Uvarint(message[start:])
			if key&7 == 2 {
				start, length = start+length, int(value)
			}
			if int(key>>3) == tag && !yield(message[start:start+length]) {
				return
			}
			message = message[start+length:]
		}
	}
}

// find returns the first value at a path of nested fields, or nil.
func find(message []byte, path ...int) []byte {
	if len(path) == 0 {
		return message
	}
	for value := range fields(message, path[0]) {
		return find(value, path[1:]...)
	}
	return nil
}
