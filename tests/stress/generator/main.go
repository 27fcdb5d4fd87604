// Command generator offers load at a fixed rate, whether or not the servers keep up.
//
// Its argument is a Target as JSON. It reads one Phase per line, and prints one Result for each.
package main

import (
	"encoding/json"
	"errors"
	"log"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"sync"
	"time"
)

const (
	timeout        = 2 * time.Second
	logoutTimeout  = 10 * time.Second
	logoutInterval = 200 * time.Millisecond
	// A request that finds no free connection for this long fails unsent.
	poolWaitMax = 100 * time.Millisecond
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
	Workers int
	// The weight of each operation.
	Mix map[string]int
	// Whether a separate client logs sessions out meanwhile, without retries.
	Logouts bool
}

type Result struct {
	// Counts by "operation outcome".
	Outcomes map[string]int
	// The successful requests, by the second of their response.
	Goodput   []int
	LoggedOut []string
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

// A client sends one worker's requests, and returns the ID of a session that it has created.
type client func(request) (string, error)

type generator struct {
	newClient func(index int) client
	clients   []client
	// It has its own connections, because no server can reorder a Redis pipeline.
	logoutClient func(index int) client
	mutex        sync.Mutex
	// No request races with the logout of its session.
	sessions, leaving []string
	result            Result
	started           time.Time
}

func (g *generator) choose(operation string) string {
	g.mutex.Lock()
	defer g.mutex.Unlock()
	switch operation {
	case "read", "update":
		return g.sessions[rand.IntN(len(g.sessions))]
	case "logout":
		session := g.leaving[0]
		g.leaving = g.leaving[1:]
		return session
	}
	return randomID()
}

func (g *generator) send(send client, operation string, deadline time.Time) {
	session := g.choose(operation)
	created, err := send(request{operation, session, deadline})
	g.mutex.Lock()
	defer g.mutex.Unlock()
	outcome := "ok"
	var reason rejection
	switch {
	case !time.Now().Before(deadline):
		outcome = "timeout"
	case errors.As(err, &reason):
		outcome = string(reason)
	case err != nil:
		outcome = "disconnected"
	case operation == "logout":
		g.result.LoggedOut = append(g.result.LoggedOut, session)
	case operation == "login" && len(g.sessions) > len(g.leaving):
		g.leaving = append(g.leaving, created)
	case operation == "login":
		g.sessions = append(g.sessions, created)
	}
	g.result.Outcomes[operation+" "+outcome]++
	if second := int(time.Since(g.started).Seconds()); outcome == "ok" && second < len(g.result.Goodput) {
		g.result.Goodput[second]++
	}
}

func (g *generator) run(phase Phase) Result {
	var operations []string
	for operation, weight := range phase.Mix {
		for range weight {
			operations = append(operations, operation)
		}
	}
	idle := make(chan client, phase.Workers)
	for index := range phase.Workers {
		if index == len(g.clients) {
			g.clients = append(g.clients, g.newClient(index))
		}
		idle <- g.clients[index]
	}
	g.result = Result{map[string]int{}, make([]int, int(phase.Seconds)), []string{}}
	g.started = time.Now()
	end := g.started.Add(time.Duration(phase.Seconds * float64(time.Second)))
	var running sync.WaitGroup
	start := func(work func()) {
		running.Add(1)
		go func() {
			defer running.Done()
			work()
		}()
	}
	start(func() {
		for index := 0; phase.Logouts && time.Now().Before(end); index++ {
			start(func() { g.send(g.logoutClient(index), "logout", time.Now().Add(logoutTimeout)) })
			time.Sleep(logoutInterval)
		}
	})
	unsent := 0
	for index := 0; time.Now().Before(end); index++ {
		worker := <-idle
		due := time.Now()
		if phase.Rate > 0 {
			due = g.started.Add(time.Duration(float64(index) / phase.Rate * float64(time.Second)))
			time.Sleep(time.Until(due))
		}
		if time.Since(due) > poolWaitMax && len(idle) < phase.Workers/2 {
			unsent++
			idle <- worker
			continue
		}
		start(func() {
			g.send(worker, operations[rand.IntN(len(operations))], due.Add(timeout))
			idle <- worker
		})
	}
	running.Wait()
	if unsent > 0 {
		g.result.Outcomes["any unsent"] = unsent
	}
	return g.result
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
		check(json.NewEncoder(os.Stdout).Encode(g.run(phase)))
	}
}
