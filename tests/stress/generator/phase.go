package main

import (
	"errors"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	logoutTimeout  = 10 * time.Second
	logoutInterval = 200 * time.Millisecond
	// A request that finds no free connection for this long fails unsent.
	poolWaitMax = 100 * time.Millisecond
	// A multiple of the connections of three and of five nodes.
	unlimitedClients = 15 * sharedConnectionsPerNode
)

type outcome struct{ operation, name string }

// The generator's mutex guards the state of a running phase.
type phaseState struct {
	*generator
	started   time.Time
	outcomes  map[outcome]int
	inFlight  map[string]int
	goodput   []int
	loggedOut []string
	// The logouts that were sent and have not succeeded.
	unconfirmed []string
}

func (p *phaseState) send(send client, operation string, deadline time.Time, then func()) {
	p.mutex.Lock()
	r := request{operation, p.choose(operation), deadline}
	p.inFlight[operation]++
	if operation == "logout" {
		p.unconfirmed = append(p.unconfirmed, r.session)
	}
	p.mutex.Unlock()
	send(r, func(created string, err error) {
		p.record(r, created, err)
		then()
	})
}

func (p *phaseState) record(r request, created string, err error) {
	now := time.Now()
	p.mutex.Lock()
	defer p.mutex.Unlock()
	name := "ok"
	switch {
	case !now.Before(r.deadline):
		name = "timeout"
	case err != nil:
		reason := rejection("disconnected")
		errors.As(err, &reason)
		name = string(reason)
	case r.operation == "logout":
		p.loggedOut = append(p.loggedOut, r.session)
		p.unconfirmed = slices.DeleteFunc(p.unconfirmed, func(session string) bool { return session == r.session })
	case r.operation == "login":
		p.addUser(created)
	}
	p.inFlight[r.operation]--
	p.outcomes[outcome{r.operation, name}]++
	if second := int(now.Sub(p.started).Seconds()); name == "ok" && second < len(p.goodput) {
		p.goodput[second]++
	}
}

// offer returns the number of requests that it could not send in time.
func (p *phaseState) offer(phase Phase, end time.Time) (unsent int) {
	var operations []string
	for operation, weight := range phase.Mix {
		for range weight {
			operations = append(operations, operation)
		}
	}
	idle := make(chan client, phase.Workers)
	for index := range phase.Workers {
		idle <- p.client(index)
	}
	for index := 0; time.Now().Before(end); index++ {
		var worker client
		release := func() {}
		if phase.Workers == 0 {
			worker = p.client(index % unlimitedClients)
		} else {
			worker = <-idle
			release = func() { idle <- worker }
		}
		due := time.Now()
		if phase.Rate > 0 {
			due = p.started.Add(time.Duration(float64(index) / phase.Rate * float64(time.Second)))
			time.Sleep(time.Until(due))
		}
		if time.Since(due) > poolWaitMax && len(idle) <= phase.Workers/2 {
			unsent++
			release()
			continue
		}
		p.send(worker, operations[rand.IntN(len(operations))], due.Add(phase.timeout()), release)
	}
	return unsent
}

// result returns false while a request can still succeed. A pipeline may respond long after that.
func (p *phaseState) result(sinceLastRequest, timeout time.Duration) (Result, bool) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	outcomes := map[string]int{}
	for operation, count := range p.inFlight {
		if count == 0 {
			continue
		}
		if sinceLastRequest < timeout || operation == "logout" && sinceLastRequest < logoutTimeout {
			return Result{}, false
		}
		outcomes[operation+" timeout"] = count
	}
	for outcome, count := range p.outcomes {
		outcomes[outcome.operation+" "+outcome.name] += count
	}
	return Result{outcomes, p.goodput, p.loggedOut, slices.Clone(p.unconfirmed)}, true
}

func runPhase(g *generator, phase Phase) Result {
	g.client(max(0, phase.Workers-1))
	p := phaseState{g, time.Now(), map[outcome]int{}, map[string]int{}, make([]int, int(phase.Seconds)), []string{}, []string{}}
	end := p.started.Add(time.Duration(phase.Seconds * float64(time.Second)))
	logoutsSent := make(chan struct{})
	go func() {
		defer close(logoutsSent)
		for index := 0; phase.Logouts && time.Now().Before(end); index++ {
			p.send(g.logoutClient(index), "logout", time.Now().Add(logoutTimeout), func() {})
			time.Sleep(min(logoutInterval, time.Until(end)))
		}
	}()
	unsent := p.offer(phase, end)
	<-logoutsSent
	for stopped := time.Now(); ; time.Sleep(time.Millisecond) {
		if result, isFinal := p.result(time.Since(stopped), phase.timeout()); isFinal {
			if unsent > 0 {
				result.Outcomes["any unsent"] = unsent
			}
			return result
		}
	}
}
