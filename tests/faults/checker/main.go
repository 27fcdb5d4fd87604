// Reads a JSON object that maps names to histories, and prints Porcupine's verdict for each. The model is one Redis server.
package main

import (
	"encoding/json"
	"log"
	"math"
	"os"
	"reflect"
	"time"

	"github.com/anishathalye/porcupine"
)

const timeoutPerHistory = 20 * time.Second

type step struct {
	Command string `json:"command"`
	Key     string `json:"key"`
	Value   int64  `json:"value"`
	NewKey  string `json:"new_key"`
}

// An operation's steps are atomic.
type operation struct {
	Steps   []step `json:"steps"`
	StartNs int64  `json:"start_ns"`
	EndNs   int64  `json:"end_ns"`
	// One per step, or nil if the outcome is unknown.
	Results []int64 `json:"results"`
}

// A value is a count or a token. A missing key reads as 0.
type database = map[string]int64

func count(isDone bool) int64 {
	if isDone {
		return 1
	}
	return 0
}

func apply(keys database, step step) int64 {
	value, exists := keys[step.Key]
	switch step.Command {
	case "GET":
		return value
	case "INCR":
		keys[step.Key] = value + 1
		return value + 1
	case "SET":
		keys[step.Key] = step.Value
		return 1
	case "GETSET":
		keys[step.Key] = step.Value
		return value
	case "SETNX":
		if !exists {
			keys[step.Key] = step.Value
		}
		return count(!exists)
	case "GETDEL":
		delete(keys, step.Key)
		return value
	case "RELEASE":
		if value == step.Value {
			delete(keys, step.Key)
		}
		return count(value == step.Value)
	case "RENAME":
		if exists {
			delete(keys, step.Key)
			keys[step.NewKey] = value
		}
		return count(exists)
	}
	panic("unknown command " + step.Command)
}

var model = porcupine.Model{
	Init:  func() any { return database{} },
	Equal: reflect.DeepEqual,
	Step: func(state, input, _ any) (bool, any) {
		keys := database{}
		for key, value := range state.(database) {
			keys[key] = value
		}
		op := input.(operation)
		for index, step := range op.Steps {
			if result := apply(keys, step); op.Results != nil && op.Results[index] != result {
				return false, state
			}
		}
		return true, keys
	},
}

func check(history []operation) porcupine.CheckResult {
	var operations []porcupine.Operation
	for _, op := range history {
		end := op.EndNs
		if op.Results == nil {
			// It can take effect at any later time. After all other operations, that equals never.
			end = math.MaxInt64
		}
		operations = append(operations, porcupine.Operation{Input: op, Call: op.StartNs, Return: end})
	}
	return porcupine.CheckOperationsTimeout(model, operations, timeoutPerHistory)
}

func main() {
	var histories map[string][]operation
	if err := json.NewDecoder(os.Stdin).Decode(&histories); err != nil {
		log.Fatal(err)
	}
	verdicts := map[string]porcupine.CheckResult{}
	for key, history := range histories {
		verdicts[key] = check(history)
	}
	if err := json.NewEncoder(os.Stdout).Encode(verdicts); err != nil {
		log.Fatal(err)
	}
}
