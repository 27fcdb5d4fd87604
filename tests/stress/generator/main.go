// Command generator offers load at a fixed rate, whether or not the servers keep up.
//
// Its argument is a Target as JSON. It reads one Phase per line, and prints one Result for each.
package main

import (
	"encoding/json"
	"log"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"sync"
	"time"
)

type Target struct {
	Protocol     string
	Pipelined    bool
	Ports        []int
	APIKey       string
	Certificates string
	ValueBytes   int
}

type Phase struct {
	// Requests per second. With 0, each worker sends its next request after a response.
	Rate    float64
	Seconds float64
	// The most requests in flight. With 0, there is no limit, which needs a rate and a pipelined client.
	Workers int
	// The weight of each operation.
	Mix map[string]int
	// Whether a separate client logs sessions out meanwhile, without retries.
	Logouts        bool
	TimeoutSeconds int
}

func (phase Phase) timeout() time.Duration {
	return time.Duration(phase.TimeoutSeconds) * time.Second
}

type Result struct {
	// Counts by "operation outcome".
	Outcomes map[string]int
	// The successful requests, by the second of their response.
	Goodput   []int
	LoggedOut []string
	// The sessions whose logouts have failed.
	Unconfirmed []string
}

type request struct {
	operation string
	session   string
	deadline  time.Time
}

func lifetimeSeconds(r request) int {
	if r.operation == "anonymous" {
		return 1_800
	}
	return 86_400
}

// A rejection is an error response, after which the connection is still usable.
type rejection string

func (reason rejection) Error() string { return string(reason) }

// A client sends one worker's requests. It passes done the ID of a session that it has created.
type client func(r request, done func(session string, err error))

type generator struct {
	newClient func(index int) client
	clients   []client
	// It has its own connections, because no server can reorder a Redis pipeline.
	logoutClient func(index int) client
	mutex        sync.Mutex
	// No request races with the logout of its session.
	sessions, leaving []string
}

func (g *generator) client(index int) client {
	for index >= len(g.clients) {
		g.clients = append(g.clients, g.newClient(len(g.clients)))
	}
	return g.clients[index]
}

func (g *generator) choose(operation string) string {
	switch operation {
	case "read", "refresh", "update":
		return g.sessions[rand.IntN(len(g.sessions))]
	case "logout":
		session := g.leaving[0]
		g.leaving = g.leaving[1:]
		return session
	}
	return randomID()
}

func (g *generator) addUser(session string) {
	if len(g.sessions) > len(g.leaving) {
		g.leaving = append(g.leaving, session)
	} else {
		g.sessions = append(g.sessions, session)
	}
}

func clientsOf(target Target) func(int) client {
	switch target.Protocol {
	case "redis":
		return redisClients(target)
	case "http":
		return httpClients(target)
	}
	return grpcClients(target)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	debug.SetGCPercent(800)
	var target Target
	check(json.Unmarshal([]byte(os.Args[1]), &target))
	g := generator{newClient: clientsOf(target), logoutClient: clientsOf(target)}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var phase Phase
		check(input.Decode(&phase))
		check(json.NewEncoder(os.Stdout).Encode(runPhase(&g, phase)))
	}
}
